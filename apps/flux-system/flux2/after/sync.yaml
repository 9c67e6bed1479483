# The repository that Flux syncs. Uncomment the manifests below and set the URL.
#
# For a private repository, add a Secret to apps/flux-system/manifests/ with op:// references or
# SOPS values, and name it in the GitRepository's spec.secretRef.
#
# These objects are created once. After that, change them through Flux.
#---
#apiVersion: source.toolkit.fluxcd.io/v1
#kind: GitRepository
#metadata:
#  name: flux-system
#  namespace: flux-system
#spec:
#  url: https://github.com/owner/repository
#  ref:
#    branch: main
#  interval: 1h
#---
#apiVersion: kustomize.toolkit.fluxcd.io/v1
#kind: Kustomization
#metadata:
#  name: flux-system
#  namespace: flux-system
#spec:
#  sourceRef:
#    kind: GitRepository
#    name: flux-system
#  path: ./kubernetes
#  interval: 1h
#  prune: true
