# yaml-language-server: $schema=../../../schemas/release.schema.json
chart: flux2
version: 2.18.3
repository: oci://ghcr.io/fluxcd-community/charts
digest: sha256:3fb83376c55eb7df91062330efbe58238c1ed9702db298a4774f85ea0de2650d
# Installed once. After that, upgrade Flux with a HelmRelease in your repository.
lifecycle: bootstrap
after: [kube-system/coredns]
