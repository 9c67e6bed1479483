# Cilium on Talos: it replaces kube-proxy. Talos mounts cgroups and loads kernel modules.
kubeProxyReplacement: true
# KubePrism, the API server load balancer that Talos runs on every node.
k8sServiceHost: localhost
k8sServicePort: 7445
ipam:
  mode: kubernetes
cgroup:
  autoMount:
    enabled: false
  hostRoot: /sys/fs/cgroup
# The chart's defaults without SYS_MODULE, because Talos does not let pods load kernel modules.
securityContext:
  capabilities:
    ciliumAgent:
      [CHOWN, KILL, NET_ADMIN, NET_RAW, IPC_LOCK, SYS_ADMIN, SYS_RESOURCE, DAC_OVERRIDE,
       FOWNER, SETGID, SETUID, SYSLOG]
    cleanCiliumState: [NET_ADMIN, SYS_ADMIN, SYS_RESOURCE]
# If you turn on bpf.masquerade, check that pods still resolve external names. By default, Talos
# forwards the cluster's DNS to the host, which that setting can break. If it does, set
# forwardKubeDNSToHost to false in the machine config.

# Announces LoadBalancer addresses on the local network. See after/pool.yaml.
l2announcements:
  enabled: true
# Restart the agents, Envoy and the operator when their configuration changes, so that it takes
# effect.
rollOutCiliumPods: true
# Replace one agent at a time, so that an agent that cannot start affects only one node. A node that
# is down counts towards this limit. phoebe then replaces the other agents itself if the release is
# managed, but an update by Flux or Argo CD waits until that node is back.
updateStrategy:
  rollingUpdate:
    maxUnavailable: 1
envoy:
  rollOutPods: true
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 1
operator:
  replicas: 1
  rollOutPods: true
hubble:
  enabled: false
