/** Recognizes a CNI, in the user's files, in a rendered chart and in a running cluster. */

const knownCnis =
  "cilium|calico|tigera-operator|flannel|kube-ovn|ovn-kube|antrea|kube-router|weave";

/** Matches the name of a well-known CNI's chart or release. Flux may prefix it with a namespace. */
export const cniName = new RegExp(`(^|-)(${knownCnis})$`);

/** Matches the images of a well-known CNI. */
export const cniImage = new RegExp(knownCnis);

/**
 * Whether the container runtime looks for network configs in a folder of the host. A pod that mounts
 * that folder installs a CNI plugin.
 *
 * @see https://kubernetes.io/docs/concepts/extend-kubernetes/compute-storage-net/network-plugins/
 */
export const isCniConfigPath = (hostPath: string | undefined) => hostPath?.startsWith("/etc/cni");
