/**
 * Descriptions of what phoebe stores in Kubernetes, by section of the reference. A test fails if the
 * code uses a label or an annotation that is not here, or no longer uses one that is.
 */
export const clusterObjects: Record<string, Record<string, string>> = {
  "ConfigMaps and the Lease, in `kube-system`": {
    "phoebe-node-<UID>":
      "A node's record, named by the UID of its Node. Kubernetes deletes it together with the Node",
    "phoebe-baseline": "What worked when an unfinished rollout began, and what it has changed",
    phoebe: "The Lease. A node changes only while its step is among the Lease's holders",
  },
  "Values of a node's record": {
    unverified:
      "Describes a change, as JSON, from before it starts until the node passes verification",
    installed: "A boot ID, and the image that an upgrade began to install during that boot",
    image: "The schematic ID and Talos version that the node ran when it last matched the stack",
    generation: "The node's `generation` at its last installation",
  },
  "Labels and annotations": {
    "phoebe.node-restriction.kubernetes.io/*":
      "Labels of a Node, which a kubelet cannot write. They mark phoebe's cordon, and each taint " +
      "or restricted label that phoebe has set on a worker. phoebe removes nothing without a mark",
    "phoebe.dev/node-record":
      "The label of all records: `kubectl -n kube-system get configmaps -l phoebe.dev/node-record`",
    "phoebe.dev/operator": "On the Lease: the user and the computer whose run holds it",
    "phoebe.dev/batch": "On the Lease: the batch of workers that may hold it together",
  },
};
