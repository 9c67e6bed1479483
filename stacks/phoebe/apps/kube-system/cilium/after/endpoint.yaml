# The cluster's endpoint, 10.80.0.8: a Cilium LoadBalancer Service in front of the API servers.
#
# It is outside the nodes' subnet, so the router needs one of these:
# - A static route to 10.80.0.8/32 via a node, such as 10.60.0.10. This has no failover.
# - An address in the endpoint's subnet on the nodes' link. The L2 announcement policy below then
#   answers its ARP requests.
# - BGP. Set bgpControlPlane.enabled in values.yaml, and add a CiliumBGPClusterConfig,
#   CiliumBGPPeerConfig and CiliumBGPAdvertisement here.
apiVersion: v1
kind: Service
metadata:
  name: kube-apiserver
  annotations:
    lbipam.cilium.io/ips: 10.80.0.8
spec:
  type: LoadBalancer
  # The labels of Talos's kube-apiserver pods.
  selector:
    k8s-app: kube-apiserver
    tier: control-plane
  ports:
    - name: https
      port: 6443
---
# Reserves the address for that Service.
apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata:
  name: kube-apiserver
spec:
  blocks:
    - cidr: 10.80.0.8/32
  serviceSelector:
    matchLabels:
      io.kubernetes.service.namespace: kube-system
      io.kubernetes.service.name: kube-apiserver
---
# One node at a time answers ARP requests for the address. Requires l2announcements in values.yaml.
apiVersion: cilium.io/v2alpha1
kind: CiliumL2AnnouncementPolicy
metadata:
  name: kube-apiserver
spec:
  loadBalancerIPs: true
  serviceSelector:
    matchLabels:
      io.kubernetes.service.namespace: kube-system
      io.kubernetes.service.name: kube-apiserver
