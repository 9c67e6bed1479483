# The virtual IP of the cluster's endpoint.
apiVersion: v1alpha1
kind: Layer2VIPConfig
name: 10.90.0.10
link: eth0
