# The leader election pattern: three replicas, of which exactly one works. Each asks the elector in its own pod, over
# localhost, whether it is the one; no replica knows anything of the others.
#
#   coterie apply -f cluster-configs/leader-election.yaml
#   coterie election show reporter
#   coterie expand -f cluster-configs/leader-election.yaml     # the plain pods that this becomes
apiVersion: coterie.internal/v1alpha1
kind: LeaderElection
metadata:
  name: reporter
spec:
  replicas: 3
  ttl: 5s
  # In a rollout, a new pod must lead for this long while an old one can still take over.
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  template:
    metadata:
      labels: {app: reporter}
    spec:
      containers:
        - name: app
          image: localhost/host
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          command:
            - /bin/bash
            - -c
            - |
              # bash speaks TCP by itself; with curl this is: curl -fs http://localhost:4040/v1 | grep -q '"leader":true'
              leads() {
                exec 3<>/dev/tcp/localhost/4040 && printf 'GET /v1 HTTP/1.0\r\n\r\n' >&3 && grep -q '"leader":true' <&3
              }
              while :; do
                if leads; then echo "$POD leads, and reports"; else echo "$POD waits"; fi
                sleep 1
              done
