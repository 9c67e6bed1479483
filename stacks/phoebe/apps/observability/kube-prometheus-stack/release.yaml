# yaml-language-server: $schema=../../../../../release.schema.json
# Flux installs this chart later. Its CRDs come first, so that other releases can have
# ServiceMonitors. In a Flux repository, replace the next three lines with helmRelease: <path>.
chart: kube-prometheus-stack
version: 88.3.0
repository: oci://ghcr.io/prometheus-community/charts
lifecycle: crds
