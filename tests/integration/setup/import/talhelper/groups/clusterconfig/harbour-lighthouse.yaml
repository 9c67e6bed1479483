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
    harbour.example.org/pool: light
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
    admissionControl:
      - name: PodSecurity
        configuration:
          apiVersion: pod-security.admission.config.k8s.io/v1alpha1
          defaults:
            audit: restricted
            audit-version: latest
            enforce: baseline
            enforce-version: latest
            warn: restricted
            warn-version: latest
          exemptions:
            namespaces:
              - kube-system
            runtimeClasses: []
            usernames: []
          kind: PodSecurityConfiguration
    auditPolicy:
      apiVersion: audit.k8s.io/v1
      kind: Policy
      rules:
        - level: Metadata
  controllerManager:
    image: registry.k8s.io/kube-controller-manager:v1.36.3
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
  coreDNS:
    disabled: true
  allowSchedulingOnControlPlanes: true
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: 'off'
hostname: lighthouse
---
apiVersion: v1alpha1
kind: VolumeConfig
name: EPHEMERAL
provisioning:
  diskSelector:
    match: system_disk
  maxSize: 64GiB
---
apiVersion: v1alpha1
kind: Layer2VIPConfig
name: 10.22.0.9
link: enp1s0
