apiVersion: apps/v1
kind: Deployment
metadata: {name: coterie-workers}
spec:
  # Remove this line if an autoscaler sets the number.
  replicas: 2
  # Keep this above the grace period: on full nodes, a new worker can start only when an old one has ended.
  progressDeadlineSeconds: 1200
  template:
    spec:
      # A worker node that is told to stop lets its running shards finish for nearly this long. An idle one ends at once.
      terminationGracePeriodSeconds: 600
      containers:
        - name: worker
          # A worker node runs one shard for each whole core.
          resources:
            limits: {cpu: "1", memory: 2Gi}
            # The disk space for the shards' files. When a node's disk runs low, Kubernetes first evicts pods that exceed this.
            requests: {ephemeral-storage: 1Gi}
      volumes:
        # /dev/shm counts as the container's memory, and outlasts its restarts, so keep it well below that limit.
        - {name: shm, emptyDir: {sizeLimit: 1Gi}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: coterie}
spec:
  template:
    spec:
      containers:
        - name: coterie
          resources:
            requests: {cpu: 200m, memory: 256Mi}
            limits: {memory: 1Gi}
          # The part of each volume that inputs, results and the cache may fill.
          env:
            - {name: COTERIE_JOB_STORAGE, value: 16GiB}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
