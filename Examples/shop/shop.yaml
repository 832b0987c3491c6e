# A shop that uses all six patterns. README.md runs it, and its programs are in app/.
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80, targetPort: 8000, nodePort: 30080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      # Sidecars stop in reverse order. So the adapter converts the last reports before accounting books them, and Redis is still there.
      initContainers:
        - name: logs
          image: localhost/host
          restartPolicy: Always
          command: [coterie, sidecar, logs, --container, app, --to, "coterie:"]
        - name: redis
          image: localhost/host
          restartPolicy: Always
          command: [coterie, ambassador, redis, --master, "redis-master:6379", --replica, "redis-replica:6379", --deny, FLUSHALL]
          startupProbe: {tcpSocket: {port: 6379}, periodSeconds: 1, failureThreshold: 60}
        - name: accounting
          image: shop:1
          restartPolicy: Always
          command: [python3, accounting.py]
          volumeMounts: [{name: old, mountPath: /reports}]
        - name: adapter
          image: localhost/host
          restartPolicy: Always
          command: [coterie, adapter, --report, --watch, /new, --out, /old, --from, json, --records, orders, --to, csv,
                    --field, id, --field, name=customer.name, --field, total,
                    --require-fields, --out-name, "{stem}.csv", --out-delimiter, ";"]
          volumeMounts: [{name: new, mountPath: /new, readOnly: true}, {name: old, mountPath: /old}]
      containers:
        - name: app
          image: shop:1
          command: [python3, web.py]
          readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 1}
          volumeMounts: [{name: new, mountPath: /reports}]
      volumes: [{name: new, emptyDir: {}}, {name: old, emptyDir: {}}]
---
apiVersion: v1
kind: Service
metadata: {name: dispatcher}
spec:
  type: NodePort
  selector: {app: dispatcher, coterie.internal/leader: "true"}
  ports: [{port: 80, targetPort: 8000, nodePort: 30081}]
---
apiVersion: coterie.internal/v1alpha1
kind: LeaderElection
metadata: {name: dispatcher}
spec:
  replicas: 2
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  template:
    metadata:
      labels: {app: dispatcher}
      annotations: {coterie.internal/allow: "queue:express:put,queue:standard:put"}
    spec:
      initContainers:
        - name: redis
          image: localhost/host
          restartPolicy: Always
          command: [coterie, ambassador, redis, --master, "redis-master:6379"]
        - name: queue
          image: localhost/host
          restartPolicy: Always
          command: [coterie, ambassador, queue]
      containers:
        - name: app
          image: shop:1
          command: [python3, dispatcher.py]
          readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 1}
---
apiVersion: coterie.internal/v1alpha1
kind: WorkQueue
metadata: {name: packer}
spec:
  queues: [express, standard]
  strictOrder: true
  workers: 2
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  template:
    spec:
      initContainers:
        # A packer reads what another pod has just written, so its ambassador gets no replica.
        - name: redis
          image: localhost/host
          restartPolicy: Always
          command: [coterie, ambassador, redis, --master, "redis-master:6379"]
          startupProbe: {tcpSocket: {port: 6379}, periodSeconds: 1, failureThreshold: 60}
      containers:
        - name: worker
          image: shop:1
          command: [sh, /shop/pack.sh]
---
apiVersion: coterie.internal/v1alpha1
kind: ScatterGather
metadata: {name: search}
spec:
  service: {replicas: 2, warmup: red}
  image: shop:1
  index: 2
  parallel: 2
  tagged: true
  leaf: exec python3 /shop/search.py
  merge: tr ' ' '\n' | grep . | sort | paste -sd ' '
