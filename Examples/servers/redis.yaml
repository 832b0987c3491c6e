# Redis with passwords, two replicas and three Sentinels, and an application behind the ambassador. Neither Redis nor Sentinel is told which
# address to announce. scripts/check servers makes the image and runs this.
#
# It needs three nodes, and survives the loss of one. Writes fail for some seconds while the master restarts or is replaced. Redis replicates
# after it has answered, so a failover can lose the last writes, unless their client has used WAIT. Before you change a password here, add the
# new one to all running servers or Sentinels, so that restarted pods can join them: ACL SETUSER default '>NEW'.
apiVersion: v1
kind: Secret
metadata: {name: redis}
stringData: {REDIS_PASSWORD: example, SENTINEL_PASSWORD: another}
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {clusterIP: None, selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: v1
kind: Service
metadata: {name: sentinel}
spec: {clusterIP: None, selector: {app: sentinel}, ports: [{port: 26379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: redis
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {labelSelector: {matchLabels: {app: redis}}, topologyKey: kubernetes.io/hostname}
      containers:
        - name: redis
          image: debian/redis:12
          envFrom: [{secretRef: {name: redis}}]
          command:
            - sh
            - -c
            - |
              trap exit TERM
              # The Sentinels say who the master is. One of them may have missed a failover, so two must agree.
              elected() {
                for n in 0 1 2; do
                  REDISCLI_AUTH=$SENTINEL_PASSWORD timeout 2 redis-cli -h sentinel-$n.sentinel -p 26379 sentinel get-master-addr-by-name main
                done | grep -E '^([0-9]+[.]){3}[0-9]+$' | sort | uniq -d
              }
              empty_servers() {
                for n in 0 1 2; do REDISCLI_AUTH=$REDIS_PASSWORD timeout 2 redis-cli -h redis-$n.redis info keyspace | tr -d '\r\n'; echo; done |
                  grep -cx '# Keyspace'
              }
              while :; do
                master=$(elected)
                if [ -z "$master" ]; then
                  echo 'Waiting for two Sentinels to name the same master.'
                elif [ "$master" != "$(hostname -i)" ]; then
                  set -- --replicaof "$master" 6379 --replica-priority 0
                  break
                elif [ -e /data/appendonlydir ] || [ "$(empty_servers)" = 2 ]; then
                  break
                else
                  # Replicas copy their master, even an empty one.
                  echo 'This volume is empty, and the other servers have data or do not answer. Waiting for the Sentinels to promote one.'
                fi
                sleep 1
              done
              # A master without replicas may just have been replaced, so it refuses writes.
              exec redis-server --dir /data --save '' --appendonly yes --appendfsync always --min-replicas-to-write 1 \
                --requirepass "$REDIS_PASSWORD" --masterauth "$REDIS_PASSWORD" "$@"
          # A restarted replica may be far behind. Only when it has the master's data can a rollout go on, and a Sentinel promote it. So after a
          # power cut of all nodes, the replicas wait for their master. If that is gone for good, set the priority of one by hand.
          readinessProbe:
            exec:
              command:
                - sh
                - -ec
                - |
                  export REDISCLI_AUTH="$REDIS_PASSWORD"
                  redis-cli info replication | grep -qE 'role:master|master_link_status:up'
                  redis-cli -e config set replica-priority 100
            periodSeconds: 1
            timeoutSeconds: 5
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: sentinel}
spec:
  serviceName: sentinel
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: sentinel}}
  template:
    metadata: {labels: {app: sentinel}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {labelSelector: {matchLabels: {app: sentinel}}, topologyKey: kubernetes.io/hostname}
      containers:
        - name: sentinel
          image: debian/redis:12
          envFrom: [{secretRef: {name: redis}}]
          command:
            - sh
            - -c
            - |
              trap exit TERM
              cd /data
              # Sentinel keeps the current master and its peers in sentinel.conf. With a new volume, it looks for the master among the servers.
              until [ -s sentinel.conf ]; do
                master=redis-0
                for n in 1 2; do
                  REDISCLI_AUTH=$REDIS_PASSWORD timeout 2 redis-cli -h redis-$n.redis role | grep -qx master && master=redis-$n
                done
                set -- $(getent hosts $master.redis)
                if [ -n "$1" ]; then echo "sentinel monitor main $1 6379 2" >sentinel.conf; else sleep 1; fi
              done
              # These settings replace the stored ones, so that a change of this manifest takes effect.
              set -e
              grep -vE '^(requirepass|user|sentinel (auth-pass|down-after-milliseconds|failover-timeout)) ' sentinel.conf >new.conf
              cat >>new.conf <<END
              requirepass $SENTINEL_PASSWORD
              sentinel auth-pass main $REDIS_PASSWORD
              sentinel down-after-milliseconds main 5000
              sentinel failover-timeout main 10000
              END
              sync new.conf
              mv new.conf sentinel.conf
              exec redis-server /data/sentinel.conf --sentinel
          readinessProbe: {tcpSocket: {port: 26379}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      initContainers:
        - name: ambassador
          image: localhost/host
          restartPolicy: Always
          command: [coterie, ambassador, redis, --master-name, main, --deny, FLUSHALL,
                    --sentinel, "sentinel-0.sentinel:26379", --sentinel, "sentinel-1.sentinel:26379", --sentinel, "sentinel-2.sentinel:26379"]
          env:
            - {name: COTERIE_REDIS_PASSWORD, valueFrom: {secretKeyRef: {name: redis, key: REDIS_PASSWORD}}}
            - {name: COTERIE_REDIS_SENTINEL_PASSWORD, valueFrom: {secretKeyRef: {name: redis, key: SENTINEL_PASSWORD}}}
      containers:
        - name: app
          image: debian/redis:12
          command: [sleep, infinity]
          env: [{name: REDISCLI_AUTH, valueFrom: {secretKeyRef: {name: redis, key: REDIS_PASSWORD}}}]
