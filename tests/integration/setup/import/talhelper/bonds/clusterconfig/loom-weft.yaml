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
    defaultRuntimeSeccompProfileEnabled: true
    disableManifestsDirectory: true
  install:
    disk: /dev/sda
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
  ca:
    crt: thrown-away
    key: ""
  proxy:
    disabled: true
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
hostname: weft
---
apiVersion: v1alpha1
kind: ResolverConfig
searchDomains:
  disableDefault: true
---
apiVersion: v1alpha1
kind: NetworkDefaultActionConfig
ingress: block
---
apiVersion: v1alpha1
kind: NetworkRuleConfig
name: apid
portSelector:
  ports:
    - 50000-50001
  protocol: tcp
ingress:
  - subnet: 10.23.0.0/16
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
name: ethSel0
selector:
  match: glob("02:00:00:23:11:99", mac(link.permanent_addr)) && link.type == 1
---
apiVersion: v1alpha1
kind: LinkConfig
name: ethSel0
mtu: 9000
addresses:
  - address: 10.24.0.11/32
---
apiVersion: v1alpha1
kind: BridgeConfig
name: br0
links:
  - eno1
  - eno2
stp:
  enabled: true
addresses:
  - address: 10.23.0.11/24
  - address: fd00:23::11/64
routes:
  - gateway: 10.23.0.1
  - gateway: fd00:23::1
