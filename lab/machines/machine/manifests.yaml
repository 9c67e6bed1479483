{{/* Talos's bootstrap manifests, reduced to what clients and the simulated kubelet read. */}}
{{define "daemonset"}}
{apiVersion: v1, kind: ServiceAccount, metadata: {name: "{{.User}}", namespace: kube-system}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "{{.User}}"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "{{.Role}}"}
subjects: [{kind: ServiceAccount, name: "{{.User}}", namespace: kube-system}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: "{{.Name}}", namespace: kube-system, labels: {k8s-app: "{{.User}}", tier: node}}
spec:
  selector: {matchLabels: {k8s-app: "{{.User}}", tier: node}}
  template:
    metadata: {labels: {k8s-app: "{{.User}}", tier: node}}
    spec:
      hostNetwork: true
      serviceAccountName: "{{.User}}"
      tolerations: [{effect: NoSchedule, operator: Exists}, {effect: NoExecute, operator: Exists}]
      containers: [{name: "{{.Name}}", image: "{{.Image}}"}]
      volumes: [{{or .Volumes ""}}]
{{end}}
{{define "flannel"}}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: flannel}
rules: [{apiGroups: [""], resources: [nodes, pods, namespaces], verbs: [get, list, watch]}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-flannel-cfg, namespace: kube-system, labels: {k8s-app: flannel, tier: node}}
data: {net-conf.json: '{"Network": "{{.Network}}", "Backend": {"Type": "{{.Backend}}"}}'}
{{end}}
{{define "11-core-dns"}}
{apiVersion: v1, kind: ServiceAccount, metadata: {name: coredns, namespace: kube-system}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns, namespace: kube-system}
data: {Corefile: ".:53 { kubernetes {{.Domain}} }"}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coredns
  namespace: kube-system
  labels: {k8s-app: kube-dns, kubernetes.io/name: CoreDNS}
spec:
  replicas: 2
  selector: {matchLabels: {k8s-app: kube-dns}}
  template:
    metadata: {labels: {k8s-app: kube-dns}}
    spec:
      serviceAccountName: coredns
      tolerations:
        - {key: node-role.kubernetes.io/control-plane, effect: NoSchedule, operator: Exists}
      containers: [{name: coredns, image: "{{.Image}}"}]
      volumes: [{name: config-volume, configMap: {name: coredns}}]
{{end}}
{{define "11-core-dns-svc"}}
apiVersion: v1
kind: Service
metadata:
  name: kube-dns
  namespace: kube-system
  labels: {k8s-app: kube-dns, kubernetes.io/name: CoreDNS}
spec:
  selector: {k8s-app: kube-dns}
  clusterIP: {{.Address}}
  ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}]
{{end}}
{{define "13-talos-service-account-crd"}}
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: serviceaccounts.talos.dev}
spec:
  group: talos.dev
  scope: Namespaced
  names: {kind: ServiceAccount, singular: serviceaccount, plural: serviceaccounts, shortNames: [tsa]}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
{{end}}
