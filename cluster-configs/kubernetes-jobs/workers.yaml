# A worker node reads the digest of its image from its own pod.
apiVersion: v1
kind: ServiceAccount
metadata: {name: coterie-worker}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: coterie-worker}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: coterie-worker}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: coterie-worker}
subjects:
  - {kind: ServiceAccount, name: coterie-worker}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coterie-workers
  labels: {app.kubernetes.io/name: coterie-worker}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: coterie-worker}
  # Workers often fill their nodes, and a rollout must then go on without room for one more.
  strategy:
    rollingUpdate: {maxUnavailable: 1}
  template:
    metadata:
      labels: {app.kubernetes.io/name: coterie-worker}
    spec:
      serviceAccountName: coterie-worker
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # A worker node has nothing to wait for, and the default would replace it five minutes after its host has died.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 20}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 20}
      initContainers:
        - name: coterie
          image: coterie:0.8.0
          command: [coterie, supply, /run/coterie/bin]
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {cpu: "1", memory: 512Mi}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: programs, mountPath: /run/coterie/bin}
      containers:
        - name: worker
          image: your-image
          command:
            - /run/coterie/bin/coterie
            - agent
            - --worker
            - --worker-image=auto
            - --sandbox=none
            - --shared-dir=/
            - --cluster=coterie-jobs
            - --bind=0.0.0.0:7630
            - --advertise=$(COTERIE_POD_IP):7630
            - --join=coterie-0.coterie-nodes:7630
            - --join=coterie-1.coterie-nodes:7630
            - --join=coterie-2.coterie-nodes:7630
            - --key=/run/coterie/access/key
            - --data=/var/lib/coterie/node
          # Jobs get all variables whose names do not begin with COTERIE_.
          env:
            # The image has no account for this user, and Python's getpass.getuser() would fail.
            - {name: USER, value: coterie}
            - name: COTERIE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: COTERIE_POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: COTERIE_ADDRESS, value: "unix:/var/lib/coterie/node/agent.sock"}
          # A rollout continues once the new worker node has joined.
          startupProbe:
            exec: {command: [/run/coterie/bin/coterie, leader, --timeout=2s]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 300
          securityContext: *restricted
          volumeMounts:
            - {name: programs, mountPath: /run/coterie/bin, readOnly: true}
            - {name: key, mountPath: /run/coterie/access, readOnly: true}
            - {name: data, mountPath: /var/lib/coterie}
            - {name: tmp, mountPath: /tmp}
            - {name: tmp, mountPath: /var/tmp}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        - {name: programs, emptyDir: {}}
        - {name: data, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        - {name: shm, emptyDir: {medium: Memory}}
        - name: key
          secret: {secretName: coterie-key, defaultMode: 0440}
