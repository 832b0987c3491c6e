apiVersion: apps/v1
kind: Deployment
metadata:
  name: reporter
spec:
  replicas: 3
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  selector:
    matchLabels:
      app.kubernetes.io/instance: reporter
  template:
    metadata:
      labels:
        app: reporter
        app.kubernetes.io/instance: reporter
    spec:
      containers:
        - name: app
          image: debian:12
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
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
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      initContainers:
        - name: elector
          image: coterie:1
          restartPolicy: Always
          command: [coterie, elector, --election, reporter, --listen, "127.0.0.1:4040", --ttl, 5s]
          env:
            - name: COTERIE_ADDRESS
              value: coterie-nodes:7630,coterie:7630
            - name: COTERIE_KEY_FILE
              value: /run/coterie/access/key
            - name: COTERIE_POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: COTERIE_NODE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          volumeMounts:
            - name: coterie-key
              mountPath: /run/coterie/access
              readOnly: true
          startupProbe:
            exec:
              command: [coterie, probe, "127.0.0.1:4040"]
            periodSeconds: 1
            failureThreshold: 60
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: coterie-key
          secret:
            secretName: reporter-coterie
            defaultMode: 288
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
