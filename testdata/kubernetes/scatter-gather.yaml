apiVersion: v1
kind: Service
metadata:
  name: words-root
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/instance: words-root
  ports:
    - name: coterie
      port: 7630
    - name: https
      port: 7631
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: words-coterie
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 20Gi
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: words-root
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: words-root
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: words-root
    spec:
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      containers:
        - name: root
          image: coterie:1
          command:
            - coterie
            - agent
            - --container-workers
            - --name=words-root
            - --http=0.0.0.0:7631
            - --sandbox=none
            - --bind=0.0.0.0:7630
            - --advertise=$(COTERIE_POD_IP):7630
            - --key=$(COTERIE_KEY_FILE)
          ports:
            - name: coterie
              containerPort: 7630
            - name: https
              containerPort: 7631
          env:
            - name: COTERIE_POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: COTERIE_DATA
              value: /var/coterie/data/node
            - name: COTERIE_ADDRESS
              value: words-root:7630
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
            - name: coterie-data
              mountPath: /var/coterie/data
            - name: coterie-key
              mountPath: /run/coterie/access
              readOnly: true
          readinessProbe:
            exec:
              command: [coterie, probe, "127.0.0.1:7630"]
            periodSeconds: 2
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: coterie-data
          persistentVolumeClaim:
            claimName: words-coterie
        - name: coterie-key
          secret:
            secretName: words-coterie
            defaultMode: 288
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: words-leaf
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/instance: words-leaf
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: words-leaf
    spec:
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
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
      containers:
        - name: leaf
          image: debian:12
          command:
            - /run/coterie/bin/coterie
            - agent
            - --worker
            - --cores=1
            - --worker-image=debian:12
            - --name=$(COTERIE_POD)
            - --join=words-root:7630
            - --shared-dir=/
            - --sandbox=none
            - --bind=0.0.0.0:7630
            - --advertise=$(COTERIE_POD_IP):7630
            - --key=$(COTERIE_KEY_FILE)
          env:
            - name: COTERIE_POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: COTERIE_DATA
              value: /var/coterie/data/node
            - name: COTERIE_ADDRESS
              value: words-root:7630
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
            - name: coterie-data
              mountPath: /var/coterie/data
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
      volumes:
        - name: coterie-data
          emptyDir: {}
        - name: coterie-program
          emptyDir: {}
        - name: coterie-key
          secret:
            secretName: words-coterie
            defaultMode: 288
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: words-input
data:
  input: |
    the quick brown fox
    jumps over the lazy dog
    the dog sleeps
    the fox runs
---
apiVersion: batch/v1
kind: Job
metadata:
  name: words
spec:
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: words
    spec:
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      automountServiceAccountToken: false
      restartPolicy: OnFailure
      containers:
        - name: scatter
          image: coterie:1
          command:
            - coterie
            - scatter
            - --leaf
            - "tr -s ' ' '\\n' | sort | uniq -c"
            - --merge
            - "awk '{ n[$2] += $1 } END { for (w in n) print n[w], w }' | sort -k1nr -k2"
            - --lines
            - "1"
            - --shard-timeout
            - 30s
            - --deadline
            - 5m
            - --retries
            - "3"
            - --hedge
            - auto
            - --min-success
            - "1.0"
            - --input
            - /var/coterie/input/input
          env:
            - name: COTERIE_ADDRESS
              value: words-root:7630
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
            - name: input
              mountPath: /var/coterie/input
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
      volumes:
        - name: input
          configMap:
            name: words-input
        - name: coterie-key
          secret:
            secretName: words-coterie
            defaultMode: 288
