# Argo CD needs DNS to reach the repository.
apiVersion: v1alpha1
kind: KubeCoreDNSConfig
enabled: true
