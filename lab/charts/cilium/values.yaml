# Keys and defaults match the official chart. Other values are accepted and ignored.
image:
  repository: quay.io/cilium/cilium
  tag: ""
cluster:
  name: default
ipam:
  mode: cluster-pool
kubeProxyReplacement: "false"
k8sServiceHost: ""
k8sServicePort: ""
routingMode: ""
rollOutCiliumPods: false
l2announcements:
  enabled: false
bgpControlPlane:
  enabled: false
priorityClassName: ""
cni:
  exclusive: true
  confPath: /etc/cni/net.d
  binPath: /opt/cni/bin
updateStrategy:
  type: RollingUpdate
  rollingUpdate:
    maxUnavailable: 2
operator:
  replicas: 2
  rollOutPods: false
  image:
    repository: quay.io/cilium/operator-generic
    tag: ""
