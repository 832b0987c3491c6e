apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: reporter
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: reporter
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: reporter
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [reporter]
    verbs: [get, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: reporter
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: reporter
subjects:
  - kind: ServiceAccount
    name: reporter
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: reporter
spec:
  replicas: 3
  minReadySeconds: 5
  progressDeadlineSeconds: 120
  selector:
    matchLabels:
      app.kubernetes.io/instance: reporter
  template:
    metadata:
      labels:
        app: reporter
        app.kubernetes.io/instance: reporter
    spec:
      containers:
        - name: app
          image: debian:12
          env:
            - name: POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
          command:
            - /bin/bash
            - -c
            - |
              # bash speaks TCP by itself; with curl this is: curl -fs http://localhost:4040/v1 | grep -q '"leader":true'
              leads() {
                exec 3<>/dev/tcp/localhost/4040 && printf 'GET /v1 HTTP/1.0\r\n\r\n' >&3 && grep -q '"leader":true' <&3
              }
              while :; do
                if leads; then echo "$POD leads, and reports"; else echo "$POD waits"; fi
                sleep 1
              done
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      initContainers:
        - name: elector
          image: coterie:1
          restartPolicy: Always
          command: [coterie, elector, --election, reporter, --listen, "127.0.0.1:4040", --ttl, 5s, --lease, kubernetes]
          env:
            - name: COTERIE_POD
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: COTERIE_POD_UID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
          volumeMounts:
            - name: kubernetes-access
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
          startupProbe:
            exec:
              command: [coterie, probe, "127.0.0.1:4040"]
            periodSeconds: 1
            failureThreshold: 60
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
      volumes:
        - name: kubernetes-access
          projected:
            defaultMode: 288
            sources:
              - serviceAccountToken:
                  path: token
                  expirationSeconds: 3607
              - configMap:
                  name: kube-root-ca.crt
                  items:
                    - key: ca.crt
                      path: ca.crt
              - downwardAPI:
                  items:
                    - path: namespace
                      fieldRef:
                        fieldPath: metadata.namespace
      automountServiceAccountToken: false
      serviceAccountName: reporter
      securityContext:
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
