# Allows pods in the talos-backup namespace to take etcd snapshots.
# Before Talos 1.14 this is machine.features.kubernetesTalosAPIAccess.
apiVersion: v1alpha1
kind: KubeTalosAPIAccessConfig
allowedRoles: [os:etcd:backup]
allowedKubernetesNamespaces: [talos-backup]
