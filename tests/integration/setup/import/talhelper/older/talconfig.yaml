clusterName: attic
talosVersion: v1.11.5
kubernetesVersion: v1.34.1
endpoint: https://attic.example.org:6443
cniConfig:
  name: none
additionalApiServerCertSans: [10.112.0.1]
clusterPodNets: [10.128.0.0/14, "fd00:25:80::/64"]
clusterSvcNets: [10.112.0.0/12, "fd00:25:70::/108"]
nodes:
  - hostname: trunk01.attic.example.org
    ipAddress: 10.25.0.1, fd00:25::1
    controlPlane: true
    installDisk: /dev/nvme0n1
    networkInterfaces:
      - deviceSelector: { driver: virtio_net, busPath: fe1c0000.ethernet }
        addresses: [10.25.0.1/16, "fd00:25::1/64"]
        routes:
          - network: 0.0.0.0/0
            gateway: 10.25.255.1
        vip:
          ip: 10.25.0.100
    kernelModules:
      - name: zfs
    extraManifests:
      - manifests/pool.yaml
  - hostname: chest01.attic.example.org
    ipAddress: 10.25.1.1
    controlPlane: false
    installDisk: /dev/sda
    ignoreHostname: true
    certSANs: [chest.example.org]
    machineDisks:
      - device: /dev/sdb
        partitions:
          - mountpoint: /var/mnt/old
    machineFiles:
      - content: "@./registry.env"
        permissions: 0o644
        path: /var/etc/registry/auth.env
        op: create
controlPlane:
  nameservers: [10.25.255.1]
  disableSearchDomain: true
  schematic: &schematic
    customization:
      extraKernelArgs:
        - talos.logging.kernel=udp://10.25.255.2:6050/
  patches:
    - |-
      - op: replace
        path: /cluster/apiServer/admissionControl
        value: []
    - |-
      cluster:
        proxy: { disabled: true }
        coreDNS: { disabled: true }
worker:
  schematic: *schematic
