apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels:
    app: web
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: web
  template:
    metadata:
      labels:
        app: web
        app.kubernetes.io/instance: web
    spec:
      terminationGracePeriodSeconds: 10
      initContainers:
        - name: logs
          image: coterie:1
          restartPolicy: Always
          command:
            - coterie
            - sidecar
            - logs
            - --to
            - tcp://127.0.0.1:5170
            - --file
            - "/var/log/app/*.log"
            - --spool
            - /spool
          volumeMounts:
            - name: logs
              mountPath: /var/log/app
              readOnly: true
            - name: spool
              mountPath: /spool
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      containers:
        - name: app
          image: debian:12
          command:
            - /bin/sh
            - -c
            - |
              n=0
              while :; do
                n=$((n + 1))
                echo "request $n served"
                echo "$(date -u +%FT%TZ) GET /item/$n 200" >> /var/log/app/access.log
                sleep 1
              done
          volumeMounts:
            - name: logs
              mountPath: /var/log/app
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: logs
          emptyDir:
            sizeLimit: 64Mi
        - name: spool
          emptyDir: {}
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
