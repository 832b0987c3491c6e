apiVersion: v1
kind: ConfigMap
metadata:
  name: meter-scripts
data:
  measure.sh: |
    echo "sensor,celsius,percent" > /data/figures.csv
    while :; do
      echo "cellar,$(($(date +%s) % 10 + 10)),$(($(date +%s) % 40 + 40))" >> /data/figures.csv
      sleep 1
      if [ -e /metrics/figures.csv ]; then cat /metrics/figures.csv; fi
    done
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: meter
  labels:
    app: meter
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: meter
  template:
    metadata:
      labels:
        app: meter
        app.kubernetes.io/instance: meter
    spec:
      initContainers:
        - name: adapter
          image: coterie:1
          restartPolicy: Always
          command: [coterie, adapter, --watch, "/data/*.csv", --from, csv, --to, prometheus, --out, /metrics]
          volumeMounts:
            - name: data
              mountPath: /data
              readOnly: true
            - name: metrics
              mountPath: /metrics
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
          command: [/bin/sh, /scripts/measure.sh]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: metrics
              mountPath: /metrics
              readOnly: true
            - name: scripts
              mountPath: /scripts
              readOnly: true
          livenessProbe:
            exec:
              command: [test, -s, /data/figures.csv]
            initialDelaySeconds: 5
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: data
          emptyDir:
            medium: Memory
            sizeLimit: 16Mi
        - name: metrics
          emptyDir:
            medium: Memory
            sizeLimit: 16Mi
        - name: scripts
          configMap:
            name: meter-scripts
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
