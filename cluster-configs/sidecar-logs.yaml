# The sidecar pattern: an application that knows nothing of logging, and beside it a container that ships what it prints.
#
#   coterie apply -f cluster-configs/sidecar-logs.yaml
#   coterie logs web -c app -f
#
# The sidecar is an init container with restartPolicy: Always: it starts before the application and ends after it, so that
# the last lines arrive too. Point --to at a syslog server (syslog+tcp://), a TCP port (tcp://, JSON lines) or a URL (http://).
# The annotation puts the container logs on the host's side of the network, where it also reaches the host's localhost.
apiVersion: v1
kind: Pod
metadata:
  name: web
  labels: {app: web}
  annotations:
    coterie.internal/listen: "logs"
spec:
  terminationGracePeriodSeconds: 10
  initContainers:
    - name: logs
      image: localhost/host
      restartPolicy: Always
      command: [coterie, sidecar, logs, --to, "tcp://127.0.0.1:5170", --file, "/var/log/app/*.log", --spool, /spool]
      volumeMounts:
        - {name: logs, mountPath: /var/log/app, readOnly: true}
        - {name: spool, mountPath: /spool}
  containers:
    - name: app
      image: localhost/host
      command:
        - /bin/sh
        - -c
        - |
          n=0
          while :; do
            n=$((n + 1))
            echo "request $n served"
            echo "$(date -u +%FT%TZ) GET /item/$n 200" >> /var/log/app/access.log
            sleep 1
          done
      volumeMounts:
        - {name: logs, mountPath: /var/log/app}
  volumes:
    - name: logs
      emptyDir: {sizeLimit: 64Mi}
    - name: spool
      emptyDir: {}
