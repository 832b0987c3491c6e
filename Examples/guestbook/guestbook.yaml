# A guest book: a web front end that writes to a Redis leader and reads from its followers. The three parts know each other by the names of
# their Services. Its images are made of Debian's packages. scripts/check guestbook runs it on three hosts.
apiVersion: v1
kind: Service
metadata: {name: frontend}
spec:
  type: NodePort
  selector: {app: guestbook, tier: frontend}
  ports: [{port: 80, targetPort: 8000, nodePort: 30080}]
---
apiVersion: v1
kind: Service
metadata: {name: redis-leader}
spec:
  selector: {app: redis, role: leader}
  ports: [{port: 6379}]
---
apiVersion: v1
kind: Service
metadata: {name: redis-follower}
spec:
  selector: {app: redis, role: follower}
  ports: [{port: 6379}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis-leader}
spec:
  serviceName: redis-leader
  selector: {matchLabels: {app: redis, role: leader}}
  template:
    metadata: {labels: {app: redis, role: leader}}
    spec:
      containers:
        - name: redis
          image: debian/redis:12
          args: [--protected-mode, "no", --dir, /data, --appendonly, "yes", --appendfsync, always]
          ports: [{containerPort: 6379}]
          readinessProbe: {exec: {command: [redis-cli, ping]}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis-follower}
spec:
  replicas: 2
  selector: {matchLabels: {app: redis, role: follower}}
  template:
    metadata: {labels: {app: redis, role: follower}}
    spec:
      containers:
        - name: redis
          image: debian/redis:12
          args: [--protected-mode, "no", --replicaof, redis-leader, "6379"]
          ports: [{containerPort: 6379}]
          # A follower that has not copied the leader's data yet would show an empty book.
          readinessProbe:
            exec: {command: [sh, -c, "redis-cli info replication | grep -q master_link_status:up"]}
            periodSeconds: 1
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: frontend}
spec:
  replicas: 3
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  selector: {matchLabels: {app: guestbook, tier: frontend}}
  template:
    metadata: {labels: {app: guestbook, tier: frontend}}
    spec:
      containers:
        - name: web
          image: debian/webapp:12
          workingDir: /guestbook
          env: [{name: TITLE, value: Guest book}]
          ports: [{containerPort: 8000}]
          readinessProbe: {httpGet: {path: /, port: 8000}, periodSeconds: 1}
          volumeMounts: [{name: program, mountPath: /guestbook}]
      volumes: [{name: program, configMap: {name: guestbook}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: guestbook}
data:
  app.py: |
    import os

    import redis
    from flask import Flask, request
    from markupsafe import escape
    from redis.backoff import ConstantBackoff
    from redis.exceptions import ConnectionError, TimeoutError
    from redis.retry import Retry

    app = Flask(__name__)


    def connect(host):
        # A Redis that is replaced is away for a moment.
        return redis.Redis(host, decode_responses=True, retry=Retry(ConstantBackoff(0.2), 50), retry_on_error=[ConnectionError, TimeoutError])


    leader, follower = connect("redis-leader"), connect("redis-follower")


    @app.get("/")
    def read():
        entries = "".join(f"<li>{escape(entry)}" for entry in follower.lrange("entries", 0, 99))
        return f"<h1>{escape(os.environ['TITLE'])}</h1><form method=post><input name=entry><button>Sign</button></form><ul>{entries}</ul>"


    @app.post("/")
    def sign():
        leader.lpush("entries", request.form["entry"][:200])
        return read()
