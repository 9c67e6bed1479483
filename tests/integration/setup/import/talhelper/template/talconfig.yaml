# yaml-language-server: $schema=https://raw.githubusercontent.com/budimanjojo/talhelper/master/pkg/config/schemas/talconfig.json
---
clusterName: orchard

talosVersion: "${talosVersion}"
kubernetesVersion: "${kubernetesVersion}"

endpoint: https://10.21.0.5:6443
additionalApiServerCertSans: &sans
  - "127.0.0.1"
  - "10.21.0.5"
  - orchard.example.org
additionalMachineCertSans: *sans

clusterPodNets: ["10.42.0.0/16"]
clusterSvcNets: ["10.43.0.0/16"]

# Disable built-in CNI to use Cilium
cniConfig:
  name: none

nodes:
  - hostname: "apple"
    ipAddress: "10.21.0.11"
    installDisk: "/dev/sda"
    machineSpec:
      secureboot: true
    talosImageURL: factory.talos.dev/installer-secureboot/4b3cd373a192c8469e859b7a0cfbed3ecc3577c4a2d346a37b0aeff9cd17cdb0
    controlPlane: true
    networkInterfaces:
      - deviceSelector:
          hardwareAddr: "02:00:00:21:00:11"
        dhcp: false
        addresses:
          - "10.21.0.11/24"
        routes:
          - network: "0.0.0.0/0"
            gateway: "10.21.0.1"
        mtu: 1500
        vip:
          ip: "10.21.0.5"
  - hostname: "pear"
    ipAddress: "10.21.0.12"
    installDisk: "/dev/sda"
    machineSpec:
      secureboot: true
    talosImageURL: factory.talos.dev/installer-secureboot/4b3cd373a192c8469e859b7a0cfbed3ecc3577c4a2d346a37b0aeff9cd17cdb0
    controlPlane: true
    networkInterfaces:
      - deviceSelector:
          hardwareAddr: "02:00:00:21:00:12"
        dhcp: false
        addresses:
          - "10.21.0.12/24"
        routes:
          - network: "0.0.0.0/0"
            gateway: "10.21.0.1"
        mtu: 1500
        vip:
          ip: "10.21.0.5"
  - hostname: "plum"
    ipAddress: "10.21.0.13"
    installDiskSelector:
      serial: "INVENTED0013"
    machineSpec:
      secureboot: true
    talosImageURL: factory.talos.dev/installer-secureboot/4b3cd373a192c8469e859b7a0cfbed3ecc3577c4a2d346a37b0aeff9cd17cdb0
    controlPlane: true
    networkInterfaces:
      - deviceSelector:
          hardwareAddr: "02:00:00:21:00:13"
        dhcp: false
        addresses:
          - "10.21.0.13/24"
        routes:
          - network: "0.0.0.0/0"
            gateway: "10.21.0.1"
        mtu: 1500
        vip:
          ip: "10.21.0.5"
    patches:
      - # Encrypt the system disk with the TPM
        |-
        machine:
          systemDiskEncryption:
            ephemeral:
              provider: luks2
              keys:
                - slot: 0
                  tpm: {}

patches:
  - "@./patches/global/machine-files.yaml"
  - "@./patches/global/machine-kubelet.yaml"
  - "@./patches/global/machine-sysctls.yaml"
  - "@./patches/global/machine-time.yaml"

controlPlane:
  patches:
    - "@./patches/controller/cluster.yaml"
