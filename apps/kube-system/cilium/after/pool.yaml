# IP addresses for LoadBalancer Services, which Cilium announces on the local network by ARP.
# Uncomment the manifests below and choose a range outside your DHCP pool.
# They are in after/ because Cilium registers their CRDs when it starts.
#---
#apiVersion: cilium.io/v2
#kind: CiliumLoadBalancerIPPool
#metadata:
#  name: home
#spec:
#  blocks:
#    - start: 192.168.1.200
#      stop: 192.168.1.219
#---
#apiVersion: cilium.io/v2alpha1
#kind: CiliumL2AnnouncementPolicy
#metadata:
#  name: home
#spec:
#  loadBalancerIPs: true
#  # Announce from workers only. Remove this selector if the cluster has no workers.
#  nodeSelector:
#    matchExpressions:
#      - key: node-role.kubernetes.io/control-plane
#        operator: DoesNotExist
