# A workload whose second template then fails, and is taken back. See scripts/lib/release_state.py.
apiVersion: apps/v1
kind: Deployment
metadata: {name: judged}
spec:
  minReadySeconds: 1
  progressDeadlineSeconds: 600
  selector: {matchLabels: {app: judged}}
  template:
    metadata: {labels: {app: judged}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: app, image: localhost/host, command: [sleep, "3600"]}
