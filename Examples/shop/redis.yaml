# Three Redis servers. Blue is the master and green its standby, until a switchover points redis-master at green. The third serves reads.
# Blue and green run on different nodes. Each syncs every write to its volume before it answers, and keeps its role there in redis.conf.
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
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: blue}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: blue}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {redis: blue}}
  template:
    metadata: {labels: {redis: blue, keeps: orders}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {labelSelector: {matchLabels: {keeps: orders}}, topologyKey: kubernetes.io/hostname}
      containers:
        - name: redis
          image: debian/redis:12
          command:
            - sh
            - -ec
            - |
              # Replicas copy their master, even an empty one. So with a new volume, blue becomes the master only of a new shop.
              ask() { timeout 5 redis-cli -h "$1" "$2" 2>/dev/null | head -n 1; }
              trap exit TERM
              until [ -e redis.conf ]; do
                if [ "$(ask redis-master role)" = master ]; then
                  echo 'replicaof redis-master 6379' >redis.conf
                elif [ "$(ask redis-standby dbsize) $(ask redis-replica dbsize)" = '0 0' ]; then
                  : >redis.conf
                else
                  echo 'This volume is empty, and the other servers have data or do not answer. If they have data, make green the master.'
                  sleep 1
                fi
              done
              sync redis.conf .
              exec redis-server redis.conf --protected-mode no --save '' --appendonly yes --appendfsync always --repl-diskless-sync-delay 0
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: blue}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: green}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: green}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {redis: green}}
  template:
    metadata: {labels: {redis: green, keeps: orders}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {labelSelector: {matchLabels: {keeps: orders}}, topologyKey: kubernetes.io/hostname}
      containers:
        - name: redis
          image: debian/redis:12
          command:
            - sh
            - -ec
            - |
              [ -e redis.conf ] || echo 'replicaof redis-master 6379' >redis.conf
              sync redis.conf .
              exec redis-server redis.conf --protected-mode no --save '' --appendonly yes --appendfsync always --repl-diskless-sync-delay 0
          readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: green}}]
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
