chart: argo-cd
version: 10.1.1
repository: https://argoproj.github.io/argo-helm
lifecycle: bootstrap
valuesFiles: [../kubernetes/values/argo-cd.yaml]
