# Objects that every release accepts. scripts/lib/release_state.py applies them.
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: fixture-password}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {colour: green}
---
apiVersion: v1
kind: Pod
metadata: {name: plain, labels: {app: plain}, annotations: {note: kept}}
spec:
  hostname: plain-host
  terminationGracePeriodSeconds: 1
  initContainers:
    - {name: prepare, image: localhost/host, command: ["true"]}
  containers:
    - name: app
      image: localhost/host
      command: [sleep]
      args: ["3600"]
      workingDir: /scratch
      env:
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}
        - {name: COLOUR, valueFrom: {configMapKeyRef: {name: settings, key: colour}}}
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: MODE, value: literal}
      volumeMounts:
        - {name: scratch, mountPath: /scratch}
        - {name: login, mountPath: /login, readOnly: true}
        - {name: settings, mountPath: /settings}
  volumes:
    - {name: scratch, emptyDir: {}}
    - {name: login, secret: {secretName: login}}
    - {name: settings, configMap: {name: settings}}
---
apiVersion: v1
kind: Pod
metadata: {name: unplaced}
spec:
  nodeSelector: {disk: none}
  restartPolicy: OnFailure
  hostNetwork: true
  activeDeadlineSeconds: 86400
  containers:
    - name: app
      image: localhost/host
      command: ["true"]
      ports: [{name: http, containerPort: 8080}]
      resources: {limits: {memory: 64Mi, cpu: 500m}}
      startupProbe: {exec: {command: ["true"]}, failureThreshold: 9}
      livenessProbe: {tcpSocket: {port: 8080}, periodSeconds: 7}
      readinessProbe: {httpGet: {path: /ready, port: 8080}, initialDelaySeconds: 2}
      volumeMounts: [{name: host, mountPath: /host, subPath: part}]
  volumes:
    - {name: host, hostPath: {path: /srv, type: Directory}}
    - {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: app, image: localhost/host, command: [sleep, "3600"], envFrom: [{secretRef: {name: login}}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: batch}
spec:
  completions: 2
  parallelism: 2
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      containers: [{name: app, image: localhost/host, command: ["true"]}]
---
apiVersion: coterie.internal/v1alpha1
kind: LeaderElection
metadata: {name: reporter}
spec:
  replicas: 1
  ttl: 60s
  template:
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: app, image: localhost/host, command: [sleep, "3600"]}]
---
apiVersion: coterie.internal/v1alpha1
kind: WorkQueue
metadata: {name: resize}
spec: {queue: resize, workers: 1, image: localhost/host, command: [cat]}
