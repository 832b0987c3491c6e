apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
data:
  mode: fast
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: shared
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 2Gi
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  selector:
    app: web
  ports:
    - port: 80
      targetPort: 8080
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels:
      app: web
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app: web
        app.kubernetes.io/instance: web
      annotations:
        team: blue
    spec:
      containers:
        - name: web
          image: nginx:1.25
          ports:
            - containerPort: 8080
          readinessProbe:
            httpGet:
              path: /
              port: 8080
          envFrom:
            - configMapRef:
                name: settings
          env:
            - name: PASSWORD
              valueFrom:
                secretKeyRef:
                  name: login
                  key: password
          volumeMounts:
            - name: shared
              mountPath: /shared
      volumes:
        - name: shared
          persistentVolumeClaim:
            claimName: shared
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
spec:
  replicas: 3
  serviceName: db
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: db
  template:
    metadata:
      labels:
        app: db
        app.kubernetes.io/instance: db
    spec:
      containers:
        - name: db
          image: postgres:16
          volumeMounts:
            - name: data
              mountPath: /data
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: watcher
spec:
  selector:
    matchLabels:
      app: watcher
  template:
    metadata:
      labels:
        app: watcher
        app.kubernetes.io/instance: watcher
    spec:
      containers:
        - name: watcher
          image: debian:12
          command: [sleep, "1000"]
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
---
apiVersion: batch/v1
kind: Job
metadata:
  name: import
spec:
  completions: 4
  parallelism: 2
  completionMode: Indexed
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: import
    spec:
      restartPolicy: Never
      containers:
        - name: import
          image: debian:12
          command: [/bin/sh, -c, "echo $JOB_COMPLETION_INDEX"]
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: nightly
spec:
  schedule: "30 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        metadata:
          labels:
            app.kubernetes.io/instance: nightly
        spec:
          restartPolicy: OnFailure
          containers:
            - name: nightly
              image: debian:12
              command: [date]
              securityContext:
                runAsNonRoot: true
                runAsUser: 65532
                runAsGroup: 65532
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
          automountServiceAccountToken: false
          securityContext:
            fsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
  timeZone: Etc/UTC
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: feeder
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: feeder
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: feeder
    spec:
      containers:
        - name: feeder
          image: debian:12
          command: [/bin/sh, -c, "date | coterie queue put pages -; sleep 60"]
          env:
            - name: PATH
              value: /run/coterie/bin:/usr/local/bin:/usr/bin:/bin
            - name: COTERIE_ADDRESS
              value: coterie-nodes:7630,coterie:7630
            - name: COTERIE_KEY_FILE
              value: /run/coterie/access/key
            - name: COTERIE_POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: COTERIE_NODE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          volumeMounts:
            - name: coterie-program
              mountPath: /run/coterie/bin
              readOnly: true
            - name: coterie-key
              mountPath: /run/coterie/access
              readOnly: true
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      initContainers:
        - name: coterie
          image: coterie:1
          command: [coterie, supply, /run/coterie/bin]
          volumeMounts:
            - name: coterie-program
              mountPath: /run/coterie/bin
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: coterie-program
          emptyDir: {}
        - name: coterie-key
          secret:
            secretName: feeder-coterie
            defaultMode: 288
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: fetch
spec:
  replicas: 8
  selector:
    matchLabels:
      app.kubernetes.io/instance: fetch
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: fetch
    spec:
      containers:
        - image: python:3.12
          command: [/run/coterie/bin/coterie, worker, --tube, pages, --concurrency, "1", "--", python, /fetch.py]
          name: worker
          env:
            - name: COTERIE_ADDRESS
              value: coterie-nodes:7630,coterie:7630
            - name: COTERIE_KEY_FILE
              value: /run/coterie/access/key
            - name: COTERIE_POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: COTERIE_NODE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
          volumeMounts:
            - name: coterie-program
              mountPath: /run/coterie/bin
              readOnly: true
            - name: coterie-key
              mountPath: /run/coterie/access
              readOnly: true
      initContainers:
        - name: coterie
          image: coterie:1
          command: [coterie, supply, /run/coterie/bin]
          volumeMounts:
            - name: coterie-program
              mountPath: /run/coterie/bin
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: coterie-program
          emptyDir: {}
        - name: coterie-key
          secret:
            secretName: fetch-coterie
            defaultMode: 288
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
