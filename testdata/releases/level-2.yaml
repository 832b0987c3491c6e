# A pod whose line stays in the cluster's log store. See scripts/lib/release_state.py.
apiVersion: v1
kind: Pod
metadata: {name: talker, labels: {app: talker}}
spec:
  terminationGracePeriodSeconds: 1
  initContainers:
    - {name: logs, image: localhost/host, restartPolicy: Always, command: [coterie, sidecar, logs, --to, "coterie:"]}
  containers:
    - {name: app, image: localhost/host, command: [sh, -c, "echo a stored line; exec sleep 3600"]}
