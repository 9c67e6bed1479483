clusterName: harbour
endpoint: "https://${CONTROL_PLANE_VIP}:6443"
talosVersion: v1.13.3
kubernetesVersion: v1.36.3
allowSchedulingOnControlPlanes: true
cniConfig:
  name: none

patches:
  - "@./patches/kubelet.yaml"
  - "@./patches/coredns.yaml"
  - "@./patches/features.yaml"

controlPlane:
  patches:
    - "@./patches/vip.yaml"
    - "@./patches/kube-proxy.yaml"
  schematic: &schematic
    customization:
      extraKernelArgs: &arguments
        - talos.platform=metal
      systemExtensions:
        officialExtensions:
          - siderolabs/intel-ucode
          - siderolabs/iscsi-tools

worker:
  schematic: *schematic
  nodeLabels:
    harbour.example.org/pool: default

nodes:
  - hostname: gull
    ipAddress: 10.22.0.2
    installDisk: /dev/mmcblk0
    controlPlane: false
    machineSpec:
      arch: arm64
    nodeLabels:
      harbour.example.org/node: vpn
    schematic:
      overlay:
        image: siderolabs/sbc-raspberrypi
        name: rpi_generic
      customization:
        extraKernelArgs: *arguments
        systemExtensions:
          officialExtensions:
            - siderolabs/iscsi-tools
    patches:
      - "@./patches/taint.yaml"

  - hostname: heron
    ipAddress: 10.22.0.3
    installDisk: /dev/nvme0n1
    controlPlane: false
    userVolumes:
      - name: data
        provisioning:
          diskSelector:
            match: disk.transport == "sata"
          minSize: 100GiB
          grow: true
    nodeAnnotations:
      node.example.org/disks: '[{"name":"data","path":"/var/mnt/data"}]'
    patches:
      - "@./patches/storage.yaml"

  - hostname: lighthouse
    ipAddress: 10.22.0.4
    installDisk: /dev/nvme0n1
    controlPlane: true
    volumes:
      - name: EPHEMERAL
        provisioning:
          diskSelector:
            match: system_disk
          maxSize: 64GiB
    nodeLabels:
      harbour.example.org/pool: light
    patches:
      - "@./patches/storage.yaml"
