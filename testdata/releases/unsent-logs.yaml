# A workload whose log sidecar cannot send its line. See scripts/lib/release_state.py.
apiVersion: apps/v1
kind: Deployment
metadata: {name: unheard}
spec:
  selector: {matchLabels: {app: unheard}}
  template:
    metadata: {labels: {app: unheard}}
    spec:
      initContainers:
        - {name: logs, image: localhost/host, restartPolicy: Always, command: [coterie, sidecar, logs, --to, "tcp://127.0.0.1:1", --grace, 1s]}
      containers:
        - {name: app, image: localhost/host, command: [sh, -c, "echo an unsent line; exec sleep 3600"]}
