apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: cilium
  namespace: argocd
spec:
  project: default
  sources:
    - repoURL: https://helm.cilium.io
      chart: cilium
      targetRevision: 1.20.6
      helm:
        releaseName: cilium
        valueFiles: [$git/kubernetes/values/cilium.yaml]
    - repoURL: https://github.com/owner/repository
      targetRevision: main
      ref: git
  destination:
    server: https://kubernetes.default.svc
    namespace: kube-system
  syncPolicy:
    automated: {}
    syncOptions: [ServerSideApply=true]
