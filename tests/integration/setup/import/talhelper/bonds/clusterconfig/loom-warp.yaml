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
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  install:
    diskSelector:
      model: INVENTED SSD*
    image: factory.talos.dev/metal-installer/376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:v1.13.3
    wipe: false
    grubUseUKICmdline: true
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
    endpoint: https://10.23.0.9:6443
  clusterName: loom
  network:
    cni:
      name: none
    dnsDomain: loom.internal
    podSubnets:
      - 10.69.0.0/16
    serviceSubnets:
      - 10.96.0.0/16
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
---
apiVersion: v1alpha1
kind: HostnameConfig
auto: 'off'
hostname: warp
---
apiVersion: v1alpha1
kind: ResolverConfig
nameservers:
  - address: 10.23.0.1
  - address: 9.9.9.9
searchDomains:
  disableDefault: false
---
apiVersion: v1alpha1
kind: ExtensionServiceConfig
name: nut-client
configFiles:
  - content: |-
      MONITOR ups@10.23.0.2 1 monitor invented secondary
      SHUTDOWNCMD "/sbin/poweroff"
    mountPath: /usr/local/etc/nut/upsmon.conf
---
apiVersion: v1alpha1
kind: LinkAliasConfig
name: bond0-m0
selector:
  match: glob("02:00:00:23:*", mac(link.hardware_addr)) && glob("igc", link.driver)
---
apiVersion: v1alpha1
kind: LinkAliasConfig
name: bond0-m1
selector:
  match: glob("0000:02:*", link.bus_path)
---
apiVersion: v1alpha1
kind: BondConfig
name: bond0
links:
  - bond0-m0
  - bond0-m1
bondMode: 802.3ad
miimon: 100
xmitHashPolicy: layer3+4
lacpRate: fast
---
apiVersion: v1alpha1
kind: DHCPv4Config
name: bond0
routeMetric: 512
---
apiVersion: v1alpha1
kind: DHCPv6Config
name: bond0
routeMetric: 512
---
apiVersion: v1alpha1
kind: Layer2VIPConfig
name: 10.23.0.9
link: bond0
---
apiVersion: v1alpha1
kind: VLANConfig
name: bond0.10
vlanID: 10
parent: bond0
mtu: 1500
addresses:
  - address: 10.23.10.10/24
---
apiVersion: v1alpha1
kind: VLANConfig
name: bond0.20
vlanID: 20
parent: bond0
routes:
  - destination: 10.99.0.0/16
    gateway: 10.23.20.1
    metric: 2048
---
apiVersion: v1alpha1
kind: DHCPv4Config
name: bond0.20
---
apiVersion: v1alpha1
kind: WireguardConfig
name: wg0
privateKey: AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=
listenPort: 51820
peers:
  - publicKey: YW4gaW52ZW50ZWQgcHVibGljIGtleSwgMzIgYnl0ZXM=
    endpoint: 203.0.113.7:51820
    persistentKeepaliveInterval: 25s
    allowedIPs:
      - 10.200.0.0/24
mtu: 1420
addresses:
  - address: 10.200.0.1/24
