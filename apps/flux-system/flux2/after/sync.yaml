# The repository that Flux syncs. Uncomment the manifests below and set the URL.
#
# For a private repository, add a Secret to apps/flux-system/manifests/ with op:// references or
# SOPS values, and name it in the GitRepository's spec.secretRef.
#
# Until Flux has synced for the first time, pulumi up applies your corrections to this file. After
# that, it leaves these objects alone: copy them to your repository, and change them there.
# phoebe status says whether Flux syncs.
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
