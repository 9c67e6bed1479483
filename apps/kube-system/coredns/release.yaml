# yaml-language-server: $schema=../../../schemas/release.schema.json
chart: coredns
version: 1.50.10
repository: oci://ghcr.io/coredns/charts
lifecycle: managed
after: [kube-system/cilium]
