# Puts a saved state into the volume of coterie-0, which founds the cluster anew: docs/operations/kubernetes.md, "From hosts to Kubernetes".
apiVersion: v1
kind: Pod
metadata:
  name: coterie-restore
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    # Otherwise Kubernetes would open the files of a node to the group.
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: restore
      image: coterie:0.8.0
      command: [coterie, snapshot, restore, "-", --data=/var/lib/coterie/node, --cluster=coterie, --force]
      stdin: true
      stdinOnce: true
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/coterie}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-coterie-0}
