# yaml-language-server: $schema=../../../schemas/release.schema.json
chart: cilium
version: 1.20.6
repository: https://helm.cilium.io
lifecycle: managed
cni: true
