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
    extraMounts:
      - destination: /var/lib/storage
        type: bind
        source: /var/lib/storage
        options:
          - bind
          - rshared
          - rw
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  install:
    disk: /dev/nvme0n1
    image: factory.talos.dev/metal-installer/74e35cda23293575800061189b096ef3a0ad1cad4bb968fdb84ed5f7a9665596:v1.13.3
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
    harbour.example.org/pool: default
  nodeAnnotations:
    node.example.org/disks: '[{"name":"data","path":"/var/mnt/data"}]'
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
hostname: heron
---
apiVersion: v1alpha1
kind: UserVolumeConfig
name: data
provisioning:
  diskSelector:
    match: disk.transport == "sata"
  grow: true
  minSize: 100GiB
