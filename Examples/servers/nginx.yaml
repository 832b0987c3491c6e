# nginx as a proxy that resolves its upstream for each request. scripts/check servers makes the image and runs this.
apiVersion: v1
kind: ConfigMap
metadata: {name: nginx}
data:
  front.conf: |
    server {
      listen 80;
      resolver kube-dns.kube-system.svc.cluster.local valid=1s;
      location ~ ^/([a-z]+)$ { proxy_pass http://$1.default.svc.cluster.local; }
    }
  back.conf: |
    server {
      listen 80;
      return 200 "$hostname $remote_addr";
    }
---
apiVersion: v1
kind: Service
metadata: {name: front}
spec: {type: NodePort, selector: {app: front}, ports: [{port: 80, nodePort: 30080}]}
---
apiVersion: v1
kind: Service
metadata: {name: back}
spec: {selector: {app: back}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: each}
spec: {clusterIP: None, selector: {app: back}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: front, labels: {app: front}}
spec:
  containers:
    - name: nginx
      image: debian/nginx:12
      readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
      volumeMounts: [{name: settings, mountPath: /etc/nginx/sites-enabled}]
  volumes: [{name: settings, configMap: {name: nginx, items: [{key: front.conf, path: default}]}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: back}
spec:
  replicas: 2
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  selector: {matchLabels: {app: back}}
  template:
    metadata: {labels: {app: back}}
    spec:
      containers:
        - name: nginx
          image: debian/nginx:12
          readinessProbe: {httpGet: {port: 80, httpHeaders: [{name: Host, value: back}]}, periodSeconds: 1}
          volumeMounts: [{name: settings, mountPath: /etc/nginx/sites-enabled}]
      volumes: [{name: settings, configMap: {name: nginx, items: [{key: back.conf, path: default}]}}]
