clusterName: Tower
talosVersion: v1.12.4
kubernetesVersion: v1.35.4
endpoint: https://10.27.0.10:6443
cniConfig: { name: none }
nodes:
  - hostname: bell
    ipAddress: 10.27.0.10
    controlPlane: true
    installDisk: /dev/sda
    patches:
      - |-
        machine:
          kubelet:
            nodeIP:
              validSubnets: [10.27.0.0/24]
          sysctls:
            vm.swappiness: "10"
  - hostname: clock
    ipAddress: 10.27.0.11
    controlPlane: true
    installDisk: /dev/sda
  - hostname: weathercock
    ipAddress: 10.27.0.20
    installDisk: /dev/sda
    overridePatches: true
    ignoreHostname: true
    nodeLabels: { tower.example.org/wind: "true" }
    patches:
      - |-
        machine:
          sysctls:
            vm.swappiness: "20"
  - hostname: Ladder.tower.example.org
    ipAddress: 10.27.0.21
    installDisk: /dev/sda
patches:
  - |-
    machine:
      sysctls:
        vm.swappiness: "1"
  - |-
    machine:
      kubelet:
        nodeIP:
          validSubnets: [10.27.0.0/16]
controlPlane:
  patches:
    - |-
      cluster:
        proxy: { disabled: true }
        coreDNS: { disabled: true }
worker:
  nodeLabels: { tower.example.org/floor: ground }
  patches:
    - |-
      machine:
        nodeAnnotations: { tower.example.org/steps: "99" }
    - |-
      machine:
        kubelet:
          extraArgs: { max-pods: "200" }
