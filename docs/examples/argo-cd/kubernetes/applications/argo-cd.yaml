apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: argo-cd
  namespace: argocd
spec:
  project: default
  sources:
    - repoURL: https://argoproj.github.io/argo-helm
      chart: argo-cd
      targetRevision: 10.1.1
      helm:
        releaseName: argo-cd
        valueFiles: [$git/kubernetes/values/argo-cd.yaml]
    - repoURL: https://github.com/owner/repository
      targetRevision: main
      ref: git
  destination:
    server: https://kubernetes.default.svc
    namespace: argocd
  syncPolicy:
    automated: {}
    syncOptions: [ServerSideApply=true]
