apiVersion: v1
kind: Namespace
metadata:
  name: kube-system
  labels:
    # Cilium's agents need host networking and elevated capabilities.
    pod-security.kubernetes.io/enforce: privileged
