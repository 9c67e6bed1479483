# yaml-language-server: $schema=../../../schemas/release.schema.json
chart: cilium
version: 1.20.1
repository: https://helm.cilium.io
digest: sha256:06210eef7c23d15f7699c79e2fe3a1ec9c389024c5c5c006ea04022d322449a2
lifecycle: managed
cni: true
