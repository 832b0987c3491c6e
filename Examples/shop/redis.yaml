# Three Redis servers. Blue is the master and green its standby, until a switchover points redis-master at green. The third serves reads.
# The data are in memory only, and a server that restarts takes its first role again.
apiVersion: v1
kind: Service
metadata: {name: redis-master}
spec: {selector: {redis: blue}, ports: [{port: 6379}]}
---
apiVersion: v1
kind: Service
metadata: {name: redis-replica}
spec: {selector: {redis: replica}, ports: [{port: 6379}]}
---
# Pods can reach a pod's own address only if a Service selects it. In a switchover, blue connects to that of green.
apiVersion: v1
kind: Service
metadata: {name: redis-standby}
spec: {selector: {redis: green}, ports: [{port: 6379}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: blue}
spec:
  selector: {matchLabels: {redis: blue}}
  template:
    metadata: {labels: {redis: blue}}
    spec:
      containers:
        - name: redis
          image: debian/redis:12
          args: [--protected-mode, "no", --save, "", --repl-diskless-sync-delay, "0"]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: green}
spec:
  selector: {matchLabels: {redis: green}}
  template:
    metadata: {labels: {redis: green}}
    spec:
      containers:
        - name: redis
          image: debian/redis:12
          args: [--protected-mode, "no", --save, "", --repl-diskless-sync-delay, "0", --replicaof, redis-master, "6379"]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: replica}
spec:
  selector: {matchLabels: {redis: replica}}
  template:
    metadata: {labels: {redis: replica}}
    spec:
      containers:
        - name: redis
          image: debian/redis:12
          args: [--protected-mode, "no", --save, "", --repl-diskless-sync-delay, "0", --replicaof, redis-master, "6379"]
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
