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
    image: ghcr.io/siderolabs/kubelet:v1.35.4
    defaultRuntimeSeccompProfileEnabled: true
    nodeIP:
      validSubnets:
        - 10.27.0.0/24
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
    node.kubernetes.io/exclude-from-external-load-balancers: ""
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
    image: registry.k8s.io/kube-apiserver:v1.35.4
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
    image: registry.k8s.io/kube-controller-manager:v1.35.4
  proxy:
    disabled: true
    image: registry.k8s.io/kube-proxy:v1.35.4
  scheduler:
    image: registry.k8s.io/kube-scheduler:v1.35.4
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
kind: HostnameConfig
auto: 'off'
hostname: bell
