# Each run submits the same cached job, which prints another number unless it is reused. See scripts/lib/release_clusters.py.
apiVersion: batch/v1
kind: CronJob
metadata: {name: submitter}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        metadata: {annotations: {coterie.internal/allow: jobs}}
        spec:
          restartPolicy: Never
          containers:
            - name: submit
              image: localhost/host
              command: [coterie, scatter, --keep, 3650d, --cache, --index, "1", --env, WORD=scheduled, --leaf, "echo $WORD; od -An -N8 -tu8 /dev/urandom"]
