# Every job can read the cluster's key, so nothing else belongs into this namespace.
apiVersion: v1
kind: Namespace
metadata:
  name: coterie-jobs
  labels: {pod-security.kubernetes.io/enforce: restricted}
