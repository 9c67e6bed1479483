version: v1alpha1
debug: false
persist: true
machine:
  type: worker
  token: thrown-away
  ca:
    crt: thrown-away
    key: ""
  certSANs: []
  kubelet:
    image: ghcr.io/siderolabs/kubelet:v1.36.3
    extraArgs:
      rotate-server-certificates: "true"
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  install:
    disk: /dev/mmcblk0
    image: factory.talos.dev/metal-installer/6db8d2b10191f2a48d5bb9dea0553e1daa0d0b42605dd09748cb716eff3c33ed:v1.13.3
    wipe: false
    grubUseUKICmdline: true
  features:
    diskQuotaSupport: true
    kubePrism:
      enabled: true
      port: 7445
    hostDNS:
      enabled: true
      forwardKubeDNSToHost: false
  nodeLabels:
    harbour.example.org/node: vpn
  nodeTaints:
    harbour.example.org/vpn: true:NoSchedule
cluster:
  id: thrown-away
  secret: thrown-away
  controlPlane:
    endpoint: https://10.22.0.9:6443
  clusterName: harbour
  network:
    cni:
      name: none
    dnsDomain: cluster.local
    podSubnets:
      - 10.244.0.0/16
    serviceSubnets:
      - 10.96.0.0/12
  token: thrown-away
  ca:
    crt: thrown-away
    key: ""
  discovery:
    enabled: true
    registries:
      kubernetes:
        disabled: true
      service: {}
  coreDNS:
    disabled: true
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: 'off'
hostname: gull
