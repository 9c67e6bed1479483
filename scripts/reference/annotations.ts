/**
 * Descriptions of phoebe's Kubernetes annotations, by section of the reference.
 * A test fails if the code uses a key that is not here, or no longer uses one that is.
 */
export const annotations: Record<string, Record<string, string>> = {
  "Node annotations": {
    "phoebe.dev/cordoned": "When phoebe cordoned the node. A manual cordon is never removed",
    "phoebe.dev/unverified":
      "Describes a change, as JSON, from before it starts until the node passes verification",
    "phoebe.dev/config-hashes":
      "Hashes of the machine configs that phoebe applied. Any other running config is drift",
    "phoebe.dev/image":
      "The schematic ID and Talos version that the node ran when it last matched the stack",
    "phoebe.dev/installed":
      "A boot ID, and the image that an upgrade began to install during that boot",
    "phoebe.dev/generation": "The node's `generation` at its last installation. Defaults to 1",
  },
  "Node labels": {
    "phoebe.node-restriction.kubernetes.io/*":
      "Marks of what phoebe has written, which a kubelet cannot write. Each annotation above has a " +
      "mark with its digest. phoebe ignores an annotation without a mark, and stops if the digest " +
      "differs. Each taint or restricted label that phoebe has set on a worker has a mark too, " +
      "and phoebe removes no others",
  },
  "Lease annotations": {
    "phoebe.dev/holder": "On `kube-system/phoebe`: who holds the lease, and for which node",
  },
};
