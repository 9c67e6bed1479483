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
    image: ghcr.io/siderolabs/kubelet:v1.35.4
    extraArgs:
      max-pods: "200"
    defaultRuntimeSeccompProfileEnabled: true
    nodeIP:
      validSubnets:
        - 10.27.0.0/16
    disableManifestsDirectory: true
  network: {}
  install:
    disk: /dev/sda
    image: factory.talos.dev/metal-installer/376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:v1.12.4
    wipe: false
    grubUseUKICmdline: true
  sysctls:
    vm.swappiness: "1"
  features:
    diskQuotaSupport: true
    kubePrism:
      enabled: true
      port: 7445
    hostDNS:
      enabled: true
      forwardKubeDNSToHost: true
  nodeLabels:
    tower.example.org/floor: ground
  nodeAnnotations:
    tower.example.org/steps: "99"
cluster:
  id: thrown-away
  secret: thrown-away
  controlPlane:
    endpoint: https://10.27.0.10:6443
  clusterName: Tower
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
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: 'off'
hostname: Ladder.tower.example.org
