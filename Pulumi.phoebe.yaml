# yaml-language-server: $schema=./schemas/phoebe.schema.json
config:
  phoebe:clusterName: phoebe
  # A LoadBalancer Service, which needs Cilium and a route on your router. See
  # stacks/phoebe/apps/kube-system/cilium/after/endpoint.yaml.
  phoebe:endpoint: https://10.80.0.8:6443
  phoebe:talosVersion: v1.14.7
  phoebe:talosContract: v1.13
  phoebe:kubernetesVersion: v1.37.3
  phoebe:nodes:
    - hostname: phoebe-k-ctrl-01
      role: controlplane
      address: 10.60.0.10
      installDisk: /dev/nvme0n1
  phoebe:allowSchedulingOnControlPlanes: true
  phoebe:secrets: talsecret.yaml
  phoebe:schematic: schematic.yaml
  phoebe:patches: patches
  phoebe:apps: [apps, stacks/phoebe/apps]
