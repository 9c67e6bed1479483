clusterName: shed
talosVersion: 1.13.3
kubernetesVersion: 1.36.3
endpoint: https://10.26.0.2:6443
allowSchedulingOnMasters: true
nodes:
  - hostname: spade
    ipAddress: 10.26.0.2
    controlPlane: true
    installDisk: /dev/vda
