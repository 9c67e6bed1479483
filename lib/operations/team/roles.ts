/** The Kubernetes roles for those who work without the cluster's secrets. */

import { snapshotLeaseName } from "../../rollout/snapshot-note.ts";
import { storageSystems } from "../../storage/systems.ts";

const rbac = "rbac.authorization.k8s.io";
const reading = ["get", "list", "watch"];

const rule = (group: string, resources: readonly string[], verbs: readonly string[]) => ({
  apiGroups: [group],
  resources,
  verbs,
});

/** The groups that the role `view` lacks, and that hold no secret. */
const clusterGroups = [
  "admissionregistration.k8s.io",
  "apiextensions.k8s.io",
  "apiregistration.k8s.io",
  "coordination.k8s.io",
  "node.k8s.io",
  "scheduling.k8s.io",
  "storage.k8s.io",
];

/**
 * Returns the roles, each bound to the group of its name.
 *
 * @param healthChecks - The stack's checks, whose objects a status and a reboot read.
 */
export function listRoleObjects(healthChecks: readonly { apiVersion: string }[]): object[] {
  const groups = new Set([
    ...clusterGroups,
    ...storageSystems.map(({ group }) => group),
    // The core group has no name, and has the Secrets.
    ...healthChecks.flatMap(({ apiVersion }) => /^(.+)\//.exec(apiVersion)?.[1] ?? []),
  ]);
  const inKubeSystem = { namespace: "kube-system" };
  return [
    binding({ name: "phoebe:view" }, "ClusterRole", "view", ["reader", "operator"]),
    ...grant(
      { name: "phoebe:reader" },
      ["reader", "operator"],
      [
        rule("", ["nodes", "persistentvolumes"], reading),
        { apiGroups: [...groups], resources: ["*"], verbs: reading },
      ],
    ),
    ...grant(
      { name: "phoebe:backup", ...inKubeSystem },
      ["backup", "operator"],
      [
        {
          ...rule("coordination.k8s.io", ["leases"], ["create", "patch"]),
          resourceNames: [snapshotLeaseName],
        },
      ],
    ),
    ...grant(
      { name: "phoebe:operator" },
      ["operator"],
      [
        // The cordon and the drain.
        rule("", ["nodes"], ["patch"]),
        rule("", ["pods/eviction"], ["create"]),
        rule("", ["pods"], ["delete"]),
        // The connections between etcd's members, and the replicas of a database.
        rule("", ["nodes/proxy", "pods/proxy"], ["get"]),
        rule("authentication.k8s.io", ["tokenreviews"], ["create"]),
      ],
    ),
    ...grant(
      { name: "phoebe:operator", ...inKubeSystem },
      ["operator"],
      [
        // The lease, the baseline and the nodes' records.
        rule("coordination.k8s.io", ["leases"], ["create", "update"]),
        rule("", ["configmaps"], ["create", "update", "patch", "delete"]),
        // The test pods, and the test of tokens.
        rule("", ["pods", "services"], ["create", "delete"]),
        rule("batch", ["jobs"], ["create", "delete"]),
        rule("discovery.k8s.io", ["endpointslices"], ["create", "delete"]),
        { ...rule("", ["serviceaccounts/token"], ["create"]), resourceNames: ["default"] },
      ],
    ),
  ];
}

interface Metadata {
  readonly name: string;
  readonly namespace?: string;
}

/** Returns a role, and its binding. */
function grant(metadata: Metadata, groups: readonly string[], rules: readonly object[]): object[] {
  const kind = metadata.namespace ? "Role" : "ClusterRole";
  return [
    { apiVersion: `${rbac}/v1`, kind, metadata, rules },
    binding(metadata, kind, metadata.name, groups),
  ];
}

const binding = (metadata: Metadata, kind: string, name: string, groups: readonly string[]) => ({
  apiVersion: `${rbac}/v1`,
  kind: `${kind}Binding`,
  metadata,
  roleRef: { apiGroup: rbac, kind, name },
  subjects: groups.map((group) => ({ apiGroup: rbac, kind: "Group", name: `phoebe:${group}` })),
});
