# yaml-language-server: $schema=./schemas/phoebe.schema.json
config:
  phoebe:clusterName: homelab
  # A virtual IP, defined in stacks/homelab/patches/controller/vip.yaml.
  phoebe:endpoint: https://192.168.1.100:6443
  phoebe:talosVersion: v1.15.0
  phoebe:talosContract: v1.15
  phoebe:kubernetesVersion: v1.37.3
  phoebe:nodes:
    - hostname: ryzen
      role: controlplane
      address: 192.168.1.101
      installDisk: /dev/nvme0n1
      schematic: stacks/homelab/schematics/ryzen.yaml
    - hostname: intel
      role: controlplane
      address: 192.168.1.102
      installDisk: /dev/sda
      schematic: stacks/homelab/schematics/intel.yaml
    - hostname: m1
      role: controlplane
      address: 192.168.1.103
      arch: arm64
      installDisk: /dev/vda
      schematic: stacks/homelab/schematics/m1.yaml
  # The control plane nodes also run workloads.
  phoebe:allowSchedulingOnControlPlanes: true
  phoebe:secrets: stacks/homelab/references.yaml
  phoebe:patches: stacks/homelab/patches
  phoebe:apps: apps
