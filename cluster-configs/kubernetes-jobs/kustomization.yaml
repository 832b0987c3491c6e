# Scatter jobs, pipelines and Python programs on Kubernetes, for one team: docs/operations/kubernetes.md.
# Set your image below and the sizes in sizes.yaml, or use this directory as the base of an overlay.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: coterie-jobs
images:
  # The image in which jobs run. It need not contain Coterie. Add `newTag`, with a new tag for each build, or `digest`.
  # With a tag that is pushed again, such as the default `latest`, replaced pods get another image than the rest.
  - {name: your-image, newName: your-image}
  # The image from scripts/package.
  - {name: coterie, newName: coterie}
resources:
  - namespace.yaml
  - ../kubernetes
  - workers.yaml
patches:
  - path: members.yaml
    target: {kind: StatefulSet, name: coterie}
  - path: service.yaml
  - path: sizes.yaml
