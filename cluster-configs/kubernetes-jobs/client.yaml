# A pod that submits jobs. It is no part of the overlay: docs/operations/kubernetes.md, "Submit from a pod".
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: coterie-jobs}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: client
      # Or an image of yours in which Coterie's wheel is installed.
      image: coterie:0.8.0
      command: [coterie, scatter, --index, "3", --leaf, "echo shard $COTERIE_SHARD"]
      env:
        - {name: COTERIE_KEY_FILE, value: /run/coterie/access/key}
        - {name: COTERIE_ADDRESS, value: "coterie-nodes.coterie-jobs:7630"}
        # For Python.
        - {name: COTERIE_URL, value: "https://coterie.coterie-jobs:7631"}
        - {name: COTERIE_CA_FILE, value: /run/coterie/access/ca}
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: access, mountPath: /run/coterie/access, readOnly: true}
  volumes:
    - name: access
      secret: {secretName: coterie-client, defaultMode: 0440}
