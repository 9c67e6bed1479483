version: v1alpha1
debug: false
persist: true
machine:
  type: controlplane
  token: thrown-away
  ca:
    crt: thrown-away
    key: thrown-away
  certSANs:
    - 127.0.0.1
    - 10.21.0.5
    - orchard.example.org
  kubelet:
    image: ghcr.io/siderolabs/kubelet:v1.36.3
    extraConfig:
      serializeImagePulls: false
    defaultRuntimeSeccompProfileEnabled: true
    nodeIP:
      validSubnets:
        - 10.21.0.0/24
    disableManifestsDirectory: true
  install:
    disk: /dev/sda
    image: factory.talos.dev/installer-secureboot/4b3cd373a192c8469e859b7a0cfbed3ecc3577c4a2d346a37b0aeff9cd17cdb0:v1.13.3
    wipe: false
    grubUseUKICmdline: true
  files:
    - content: |
        [plugins."io.containerd.cri.v1.images"]
          discard_unpacked_layers = false
      permissions: 0o0
      path: /etc/cri/conf.d/20-customization.part
      op: create
  time:
    disabled: false
    servers:
      - 10.21.0.1
  sysctls:
    fs.inotify.max_user_watches: "1048576"
    net.core.rmem_max: "7500000"
  features:
    diskQuotaSupport: true
    kubePrism:
      enabled: true
      port: 7445
    hostDNS:
      enabled: true
      forwardKubeDNSToHost: true
  nodeLabels:
    node.kubernetes.io/exclude-from-external-load-balancers: ""
cluster:
  id: thrown-away
  secret: thrown-away
  controlPlane:
    endpoint: https://10.21.0.5:6443
  clusterName: orchard
  network:
    cni:
      name: none
    dnsDomain: cluster.local
    podSubnets:
      - 10.42.0.0/16
    serviceSubnets:
      - 10.43.0.0/16
  token: thrown-away
  secretboxEncryptionSecret: thrown-away
  ca:
    crt: thrown-away
    key: thrown-away
  aggregatorCA:
    crt: thrown-away
    key: thrown-away
  serviceAccount:
    key: thrown-away
  apiServer:
    image: registry.k8s.io/kube-apiserver:v1.36.3
    certSANs:
      - 127.0.0.1
      - 10.21.0.5
      - orchard.example.org
    auditPolicy:
      apiVersion: audit.k8s.io/v1
      kind: Policy
      rules:
        - level: Metadata
  controllerManager:
    image: registry.k8s.io/kube-controller-manager:v1.36.3
    extraArgs:
      bind-address: 0.0.0.0
  proxy:
    disabled: true
    image: registry.k8s.io/kube-proxy:v1.36.3
  scheduler:
    image: registry.k8s.io/kube-scheduler:v1.36.3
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
    extraArgs:
      listen-metrics-urls: http://0.0.0.0:2381
    advertisedSubnets:
      - 10.21.0.0/24
  coreDNS:
    disabled: true
  allowSchedulingOnControlPlanes: true
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: 'off'
hostname: apple
---
apiVersion: v1alpha1
kind: LinkAliasConfig
name: ethSel0
selector:
  match: glob("02:00:00:21:00:11", mac(link.hardware_addr))
---
apiVersion: v1alpha1
kind: Layer2VIPConfig
name: 10.21.0.5
link: ethSel0
---
apiVersion: v1alpha1
kind: LinkConfig
name: ethSel0
mtu: 1500
addresses:
  - address: 10.21.0.11/24
routes:
  - gateway: 10.21.0.1
