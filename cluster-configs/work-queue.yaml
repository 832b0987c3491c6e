# The work queue pattern: a program that knows nothing of queues runs once for each item, with the item in a file.
#
#   coterie apply -f cluster-configs/work-queue.yaml
#   seq 100 | coterie queue put thumbnails --lines
#   coterie queue stats thumbnails
#
# Exit code 0: done. 75: try again elsewhere. 64 and the like: buried, to be looked at. A worker that dies loses nothing.
apiVersion: coterie.internal/v1alpha1
kind: WorkQueue
metadata:
  name: thumbnails
spec:
  queue: thumbnails
  workers: 3
  concurrency: 2
  # In a rollout, a new worker counts only after this time, and not while all its jobs fail. Allow for a few jobs.
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  image: localhost/host
  command: [/bin/sh, /scripts/work.sh]
  env:
    - {name: GREETING, value: hello}
  volumeMounts:
    - {name: scripts, mountPath: /scripts, readOnly: true}
  volumes:
    - name: scripts
      configMap: {name: work-scripts}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: work-scripts
data:
  work.sh: |
    echo "$GREETING: item $COTERIE_ITEM of $COTERIE_TUBE: $(cat "$WORK_ITEM_FILE")"
