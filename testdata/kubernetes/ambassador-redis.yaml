apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  labels:
    app: shop
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: shop
  template:
    metadata:
      labels:
        app: shop
        app.kubernetes.io/instance: shop
    spec:
      initContainers:
        - name: redis
          image: coterie:1
          restartPolicy: Always
          command: [coterie, ambassador, redis]
          args:
            - --listen
            - "127.0.0.1:6379"
            - --master
            - "127.0.0.1:7101"
            - --replica
            - "127.0.0.1:7102"
            - --replica
            - "127.0.0.1:7103"
            - --read-your-writes
          startupProbe:
            periodSeconds: 1
            failureThreshold: 30
            exec:
              command: [coterie, probe, "127.0.0.1:6379"]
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
          command: [/bin/sh, -c]
          args: ["while :; do redis-cli -h 127.0.0.1 incr visits; redis-cli -h 127.0.0.1 get visits; sleep 1; done"]
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
