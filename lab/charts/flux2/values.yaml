# Keys and defaults match the official chart. Other values are accepted and ignored.
installCRDs: true
clusterDomain: cluster.local
logLevel: info
watchAllNamespaces: true
sourceController:
  create: true
  image: ghcr.io/fluxcd/source-controller
  tag: v1.8.1
kustomizeController:
  create: true
  image: ghcr.io/fluxcd/kustomize-controller
  tag: v1.8.2
helmController:
  create: true
  image: ghcr.io/fluxcd/helm-controller
  tag: v1.5.2
notificationController:
  create: true
  image: ghcr.io/fluxcd/notification-controller
  tag: v1.8.2
