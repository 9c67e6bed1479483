# Lets pods of the namespace talos-backup take snapshots of etcd.
# Before Talos 1.14 this is machine.features.kubernetesTalosAPIAccess.
apiVersion: v1alpha1
kind: KubeTalosAPIAccessConfig
allowedRoles: [os:etcd:backup]
allowedKubernetesNamespaces: [talos-backup]
