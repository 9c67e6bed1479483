# The virtual IP of the cluster's endpoint. Each node's network.yaml defines the alias `lan`.
apiVersion: v1alpha1
kind: Layer2VIPConfig
name: 192.168.1.100
link: lan
