# A workload whose helper is then updated in place, to an image that is missing. See scripts/lib/release_clusters.py.
apiVersion: apps/v1
kind: Deployment
metadata: {name: stalled}
spec:
  selector: {matchLabels: {app: stalled}}
  template:
    metadata: {labels: {app: stalled}}
    spec:
      terminationGracePeriodSeconds: 1
      initContainers:
        - {name: helper, image: localhost/host, restartPolicy: Always, command: [sleep, "3600"]}
      containers:
        - {name: app, image: localhost/host, command: [sleep, "3600"]}
