# A base for overlays of your own:
#
#   resources: [github.com/OWNER/coterie//cluster-configs/kubernetes?ref=VERSION]    # or a path
#   namespace: coterie
#   images: [{name: coterie, newName: registry.example/coterie, newTag: 0.8.0}]
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - coterie.yaml
