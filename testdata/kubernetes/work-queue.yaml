apiVersion: v1
kind: ConfigMap
metadata:
  name: work-scripts
data:
  work.sh: "echo \"$GREETING: item $COTERIE_ITEM of $COTERIE_TUBE: $(cat \"$WORK_ITEM_FILE\")\"\n"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: thumbnails
spec:
  replicas: 3
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  selector:
    matchLabels:
      app.kubernetes.io/instance: thumbnails
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: thumbnails
    spec:
      volumes:
        - name: scripts
          configMap:
            name: work-scripts
        - name: coterie-program
          emptyDir: {}
        - name: coterie-key
          secret:
            secretName: thumbnails-coterie
            defaultMode: 288
      containers:
        - image: debian:12
          command:
            - /run/coterie/bin/coterie
            - worker
            - --tube
            - thumbnails
            - --concurrency
            - "2"
            - "--"
            - /bin/sh
            - /scripts/work.sh
          env:
            - name: GREETING
              value: hello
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
            - name: scripts
              mountPath: /scripts
              readOnly: true
            - name: coterie-program
              mountPath: /run/coterie/bin
              readOnly: true
            - name: coterie-key
              mountPath: /run/coterie/access
              readOnly: true
          name: worker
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
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
