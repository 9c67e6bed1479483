version: v1alpha1
debug: false
persist: true
machine:
  type: controlplane
  token: thrown-away
  ca:
    crt: thrown-away
    key: thrown-away
  certSANs: []
  kubelet:
    image: ghcr.io/siderolabs/kubelet:v1.34.1
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  network:
    hostname: trunk01.attic.example.org
    interfaces:
      - deviceSelector:
          busPath: fe1c0000.ethernet
          driver: virtio_net
        addresses:
          - 10.25.0.1/16
          - fd00:25::1/64
        routes:
          - network: 0.0.0.0/0
            gateway: 10.25.255.1
        vip:
          ip: 10.25.0.100
    nameservers:
      - 10.25.255.1
    disableSearchDomain: true
  install:
    disk: /dev/nvme0n1
    extraKernelArgs:
      - talos.logging.kernel=udp://10.25.255.2:6050/
    image: factory.talos.dev/metal-installer/abe7967a6d4223ce9ee9292b32693919ea868fa60d484d56c85c82ad8855a35d:v1.11.5
    wipe: false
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
  kernel:
    modules:
      - name: zfs
  nodeLabels:
    node.kubernetes.io/exclude-from-external-load-balancers: ""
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
    key: thrown-away
  aggregatorCA:
    crt: thrown-away
    key: thrown-away
  serviceAccount:
    key: thrown-away
  apiServer:
    image: registry.k8s.io/kube-apiserver:v1.34.1
    certSANs:
      - attic.example.org
      - 10.112.0.1
    disablePodSecurityPolicy: true
    auditPolicy:
      apiVersion: audit.k8s.io/v1
      kind: Policy
      rules:
        - level: Metadata
  controllerManager:
    image: registry.k8s.io/kube-controller-manager:v1.34.1
  proxy:
    disabled: true
    image: registry.k8s.io/kube-proxy:v1.34.1
  scheduler:
    image: registry.k8s.io/kube-scheduler:v1.34.1
  discovery:
    enabled: true
    registries:
      kubernetes:
        disabled: true
      service: {}
  etcd:
    ca:
      crt: thrown-away
      key: thrown-away
  coreDNS:
    disabled: true
---
apiVersion: v1alpha1
kind: RawVolumeConfig
name: pool
provisioning:
  diskSelector:
    match: system_disk
  minSize: 100GiB
  maxSize: 100GiB
