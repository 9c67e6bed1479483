# yaml-language-server: $schema=./schemas/phoebe.schema.json
config:
  phoebe:clusterName: lab
  # A virtual IP, defined in stacks/lab/patches/controller/vip.yaml.
  phoebe:endpoint: https://10.90.0.10:6443
  phoebe:talosVersion: v1.15.0
  phoebe:talosContract: v1.15
  phoebe:kubernetesVersion: v1.37.3
  phoebe:nodes:
    - { hostname: lab-k-ctrl-01, role: controlplane, address: 10.90.0.11, installDisk: /dev/sda }
    - { hostname: lab-k-ctrl-02, role: controlplane, address: 10.90.0.12, installDisk: /dev/sda }
    - { hostname: lab-k-ctrl-03, role: controlplane, address: 10.90.0.13, installDisk: /dev/sda }
    - { hostname: lab-k-work-01, role: worker, address: 10.90.0.21, installDisk: /dev/sda }
  # The lab ignores this file and generates throwaway secrets.
  phoebe:secrets: stacks/lab/talsecret.yaml
  phoebe:patches: stacks/lab/patches
  phoebe:schematic: stacks/lab/schematic.yaml
  phoebe:apps: apps
