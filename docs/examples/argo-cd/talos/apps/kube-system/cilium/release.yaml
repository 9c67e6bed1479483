chart: cilium
version: 1.20.6
repository: https://helm.cilium.io
lifecycle: bootstrap
cni: true
valuesFiles: [../kubernetes/values/cilium.yaml]
