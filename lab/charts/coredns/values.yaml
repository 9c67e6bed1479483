# Keys and defaults match the official chart. Other values are accepted and ignored.
image:
  repository: coredns/coredns
  tag: ""
replicaCount: 1
isClusterService: true
k8sAppLabelOverride: ""
priorityClassName: ""
rollingUpdate:
  maxUnavailable: 1
  maxSurge: 25%
podDisruptionBudget: {}
service:
  name: ""
serviceAccount:
  create: false
  name: ""
rbac:
  create: true
servers:
  - zones:
      - zone: .
    port: 53
    plugins:
      - name: errors
      - name: ready
      - name: kubernetes
        parameters: cluster.local in-addr.arpa ip6.arpa
      - name: forward
        parameters: . /etc/resolv.conf
      - name: cache
        parameters: 30
