version: v1alpha1
debug: false
persist: true
machine:
  type: worker
  token: thrown-away
  ca:
    crt: thrown-away
    key: ""
  certSANs:
    - chest.example.org
  kubelet:
    image: ghcr.io/siderolabs/kubelet:v1.34.1
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  network: {}
  disks:
    - device: /dev/sdb
      partitions:
        - mountpoint: /var/mnt/old
  install:
    disk: /dev/sda
    extraKernelArgs:
      - talos.logging.kernel=udp://10.25.255.2:6050/
    image: factory.talos.dev/metal-installer/abe7967a6d4223ce9ee9292b32693919ea868fa60d484d56c85c82ad8855a35d:v1.11.5
    wipe: false
  files:
    - content: |
        REGISTRY_USER=attic
      permissions: 0o644
      path: /var/etc/registry/auth.env
      op: create
  features:
    rbac: true
    stableHostname: true
    apidCheckExtKeyUsage: true
    diskQuotaSupport: true
    kubePrism:
      enabled: true
      port: 7445
    hostDNS:
      enabled: true
      forwardKubeDNSToHost: true
cluster:
  id: thrown-away
  secret: thrown-away
  controlPlane:
    endpoint: https://attic.example.org:6443
  clusterName: attic
  network:
    cni:
      name: none
    dnsDomain: cluster.local
    podSubnets:
      - 10.128.0.0/14
      - fd00:25:80::/64
    serviceSubnets:
      - 10.112.0.0/12
      - fd00:25:70::/108
  token: thrown-away
  aescbcEncryptionSecret: thrown-away
  ca:
    crt: thrown-away
    key: ""
  discovery:
    enabled: true
    registries:
      kubernetes:
        disabled: true
      service: {}
