# yaml-language-server: $schema=../../../schemas/release.schema.json
chart: flux2
version: 2.20.0
repository: oci://ghcr.io/fluxcd-community/charts
# Installed once. After that, upgrade Flux with a HelmRelease in your repository.
lifecycle: bootstrap
after: [kube-system/coredns]
