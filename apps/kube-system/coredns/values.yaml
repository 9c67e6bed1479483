fullnameOverride: coredns
# Other software expects the label and the Service name that kubeadm and Talos use.
k8sAppLabelOverride: kube-dns
service:
  name: kube-dns
  # Must match the kubelet's clusterDNS, by default the tenth address of the service subnet.
  clusterIP: 10.96.0.10
replicaCount: 2
# Prefer different nodes. The pods may still share a node if no other node can take them.
topologySpreadConstraints:
  - topologyKey: kubernetes.io/hostname
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        k8s-app: kube-dns
    # Do not count the old pods during an update, or both new pods could end up on one node.
    matchLabelKeys: [pod-template-hash]
# A drain evicts the second pod only once the first pod's replacement is Ready.
podDisruptionBudget:
  maxUnavailable: 1
  # A pod that is not Ready serves no lookups, so it must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
# By default, the chart keeps each new pod unready for 30 seconds, and a drain would wait for that.
readinessProbe:
  initialDelaySeconds: 0
priorityClassName: system-cluster-critical
serviceAccount:
  create: true
tolerations:
  - key: CriticalAddonsOnly
    operator: Exists
  - key: node-role.kubernetes.io/control-plane
    operator: Exists
    effect: NoSchedule
servers:
  - zones:
      - zone: .
        scheme: dns://
        use_tcp: true
    port: 53
    plugins:
      - name: errors
      - name: health
        configBlock: |-
          lameduck 5s
      - name: ready
      - name: kubernetes
        parameters: cluster.local in-addr.arpa ip6.arpa
        configBlock: |-
          pods verified
          fallthrough in-addr.arpa ip6.arpa
      - name: prometheus
        parameters: 0.0.0.0:9153
      - name: forward
        parameters: . /etc/resolv.conf
      - name: cache
        parameters: 30
      - name: loop
      - name: reload
      - name: loadbalance
