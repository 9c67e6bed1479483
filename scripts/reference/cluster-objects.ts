/**
 * Descriptions of what phoebe stores in Kubernetes, by section of the reference. A test fails if the
 * code uses a label or an annotation that is not here, or no longer uses one that is.
 */
export const clusterObjects: Record<string, Record<string, string>> = {
  "ConfigMaps and the Lease, in `kube-system`": {
    "phoebe-node-<UID>":
      "phoebe's record of a node. `<UID>` is the UID of the Node object, and Kubernetes deletes " +
      "the record together with that Node",
    "phoebe-baseline":
      "What was healthy when the current rollout began, which probes worked, and which nodes " +
      "and Helm releases the rollout has changed. phoebe deletes it when the rollout has finished",
    "phoebe-crds-<release>":
      "In the namespace of a release with `lifecycle: crds`: the list of its CRDs",
    phoebe: "The Lease that keeps two runs from changing nodes at the same time",
  },
  Labels: {
    "phoebe.node-restriction.kubernetes.io/*":
      "Labels of a Node that a kubelet cannot write. They show that phoebe has cordoned the node, " +
      "and which taints and restricted labels phoebe has set on a worker. phoebe only removes " +
      "what it has marked in this way",
    "phoebe.dev/unfinished-rollout":
      "Not a label, but the finalizer of `phoebe-baseline`. A request to delete that ConfigMap " +
      "waits until the rollout has finished, so that no cleanup tool can end a halt",
    "phoebe.dev/node-record":
      "The label of all records: `kubectl -n kube-system get configmaps -l phoebe.dev/node-record`",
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
