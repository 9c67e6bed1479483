apiVersion: v1alpha1
kind: KubeNodeConfig
labels:
  node.kubernetes.io/instance-type: intel
  # Transcoding workloads select this label.
  intel.feature.node.kubernetes.io/gpu: "true"
