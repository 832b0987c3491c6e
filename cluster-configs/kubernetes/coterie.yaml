# Three Coterie nodes on Kubernetes, also for namespaces with Pod Security "restricted". docs/operations/kubernetes.md tells the rest.
#
#   coterie keygen --for kubernetes | kubectl create -f -      # once: the cluster's key
#   kubectl apply -k cluster-configs/kubernetes
#   kubectl exec coterie-0 -- coterie status
#
# The image has nothing but Coterie's programs, so these nodes run no pods of their own: that is Kubernetes' part here.

# One address for all nodes: coterie:7630. Nodes that are not ready answer too, because they know why.
apiVersion: v1
kind: Service
metadata:
  name: coterie
  labels: {app.kubernetes.io/name: coterie}
spec:
  selector: {app.kubernetes.io/name: coterie}
  publishNotReadyAddresses: true
  ports:
    - {name: coterie, port: 7630}
---
# Gives each node a name, by which the others find it: coterie-0.coterie-nodes. Clients of coterie-nodes:7630 skip a dead node sooner.
apiVersion: v1
kind: Service
metadata:
  name: coterie-nodes
  labels: {app.kubernetes.io/name: coterie}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: coterie}
  ports:
    - {name: coterie, port: 7630}
    - {name: gossip, port: 7630, protocol: UDP}
---
# Upgrades and drained hosts take one node at a time: two of three are a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coterie
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: coterie}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coterie
  labels: {app.kubernetes.io/name: coterie}
spec:
  serviceName: coterie-nodes
  replicas: 3
  # The nodes need each other to become ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: coterie}
  template:
    metadata:
      labels: {app.kubernetes.io/name: coterie}
    spec:
      automountServiceAccountToken: false
      # Kubernetes would set variables whose names begin with COTERIE_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise Kubernetes would open the files of a node to the group at each start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: coterie}
      containers:
        - name: coterie
          image: coterie:0.8.0
          command:
            - coterie
            - agent
            - --name=$(POD)
            - --bind=0.0.0.0:7630
            - --advertise=$(ADDRESS):7630
            - --expect=3
            - --join=coterie-0.coterie-nodes:7630
            - --join=coterie-1.coterie-nodes:7630
            - --join=coterie-2.coterie-nodes:7630
            - --key=/run/coterie/access/key
            - --data=/var/lib/coterie/node
            - --sandbox=none
            - --http=off
            - --queue=off
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: ADDRESS
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # For kubectl exec and the probe.
            - {name: COTERIE_ADDRESS, value: "unix:/var/lib/coterie/node/agent.sock"}
          ports:
            - {name: coterie, containerPort: 7630}
            - {name: gossip, containerPort: 7630, protocol: UDP}
          # Ready is a node that knows the leader.
          readinessProbe:
            exec: {command: [coterie, leader, --timeout=2s]}
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            tcpSocket: {port: 7630}
            failureThreshold: 6
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/coterie}
            - {name: key, mountPath: /run/coterie/access, readOnly: true}
      volumes:
        - name: key
          secret: {secretName: coterie-key, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
