/**
 * Descriptions of what phoebe stores in Kubernetes, by section of the reference. A test fails if the
 * code uses a label or an annotation that is not here, or no longer uses one that is.
 */
export const clusterObjects: Record<string, Record<string, string>> = {
  "ConfigMaps and Leases, in `kube-system`": {
    "phoebe-node-<UID>":
      "The record of the Node with that UID. Kubernetes deletes it together with the Node",
    "phoebe-baseline":
      "What worked when the current rollout began, and what the rollout has changed since",
    "phoebe-crds-<release>":
      "In the namespace of a release with `lifecycle: crds`: the list of its CRDs",
    phoebe: "The Lease that keeps two runs from changing nodes or Helm releases at once",
    "phoebe-snapshot": "The Lease that says who has taken the last etcd snapshot, and when",
  },
  "Keys of Talos's META partition": {
    "0x0e":
      "On control plane nodes, unless you use it: the workers' boot IDs before the last restore",
  },
  Labels: {
    "phoebe.node-restriction.kubernetes.io/*":
      "Mark the cordon, taints and restricted labels that phoebe has set on a Node. It removes " +
      "no others",
    "phoebe.dev/unfinished-rollout":
      "Not a label, but the finalizer that keeps `phoebe-baseline` until the rollout has finished",
    "phoebe.dev/node-record": "The label of the nodes' records",
  },
};

/** What those objects contain, which `contributing/internals.md` lists. */
export const objectContents: Record<string, Record<string, string>> = {
  "Values of a node's record": {
    format: "The version of the record's format",
    unverified:
      "A change that has begun, as JSON. It is removed when the node passes its checks after " +
      "the change",
    leftovers:
      "A boot ID, and the settings that stay in effect during that boot even if they are removed",
    installed: "A boot ID, and the image that an upgrade began to install during that boot",
    image: "The schematic ID and Talos version that the node ran when it last matched the stack",
    nodeIp: "The node's InternalIP when phoebe last rebooted the node, or first saw it",
    generation: "The node's `generation` when the node was last installed",
  },
  "Annotations of the Lease": {
    "phoebe.dev/operator": "The user and the computer whose run holds it",
    "phoebe.dev/batch": "The batch of workers that may hold it together",
    "phoebe.dev/format": "The version of its format",
  },
};
