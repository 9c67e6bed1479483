/**
 * The annotations that phoebe keeps on Kubernetes Nodes. Unlike Pulumi's state, they are written
 * before a change begins, are visible to everyone who runs phoebe, and survive the loss of that
 * state.
 */
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";

/** The keys of phoebe's Node annotations. */
export const annotations = {
  /**
   * Distinguishes phoebe's cordon from a manual one, which is never removed. It holds the time of
   * the cordon, so that a run can tell when its cordon was removed and another one was set.
   */
  cordoned: "phoebe.dev/cordoned",
  /**
   * Holds a `PendingChange` as JSON. It is set before a node is changed, and removed once the node
   * has passed its health checks (verification).
   */
  unverified: "phoebe.dev/unverified",
  /** The hashes of the configs that phoebe applied, separated by commas. */
  configHashes: "phoebe.dev/config-hashes",
  /** The Talos version and schematic that the node ran when it last matched its declaration. */
  image: "phoebe.dev/image",
  /**
   * The node's `generation` when it was last installed or recorded. Users raise that number in the
   * stack file to allow a reinstall.
   */
  generation: "phoebe.dev/generation",
} as const;

/** What a node had before a reboot, and must have again afterwards. */
export interface Inventory {
  readonly bootId: string;
  /** Descriptions by WWID or serial number. */
  readonly disks: Readonly<Record<string, string>>;
  /** The names in the Node's `allocatable`: GPUs, hugepages and so on. */
  readonly resources: readonly string[];
  /** The container ID of each ready DaemonSet pod, which changes with a reboot. */
  readonly daemonSets: Readonly<Record<string, string>>;
  /** The IDs of the volumes, kernel modules and sysctls that were in effect. */
  readonly osSettings: readonly string[];
}

/** A change that has not passed verification. The `unverified` annotation holds it as JSON. */
export interface PendingChange {
  readonly kind: "upgrade" | "config";
  /** The ID of the process that began the change. */
  readonly operatorId: string;
  /**
   * The ID of the `pulumi up` or the command that began the change. It is removed when the change
   * fails. Workers with the same run ID are allowed to be down at the same time.
   */
  readonly runId?: string;
  /** The IDs of the changed volumes, kernel modules and sysctls, which have to take effect. */
  readonly effects: readonly string[];
  readonly inventory?: Inventory;
}

const read = (node: KubernetesNode | undefined, key: keyof typeof annotations) =>
  node?.metadata.annotations?.[annotations[key]];

/** Parses a Node's `unverified` annotation. Undefined if there is none. */
export function pendingChangeOf(node: KubernetesNode | undefined): PendingChange | undefined {
  const text = read(node, "unverified");
  if (text === undefined) return undefined;

  // An annotation that was damaged by hand still means that the node is unverified.
  const unknown: PendingChange = { kind: "config", operatorId: "", effects: [] };
  try {
    return { ...unknown, ...JSON.parse(text) };
  } catch {
    return unknown;
  }
}

/** The IDs of the volumes, kernel modules and sysctls that a Node's unverified change affects. */
export const unverifiedOsSettingsOf = (node: KubernetesNode | undefined) =>
  pendingChangeOf(node)?.effects ?? [];

/**
 * The IDs of the volumes, kernel modules and sysctls that must be in effect for a Node to pass
 * verification: those that were changed, and those that worked before its reboot.
 */
export function requiredOsSettingsOf(node: KubernetesNode): string[] {
  const working = hasRebooted(node) ? pendingChangeOf(node)?.inventory?.osSettings : undefined;
  return [...unverifiedOsSettingsOf(node), ...(working ?? [])];
}

/** When phoebe cordoned a Node, in RFC 3339 format. Undefined if it has not. */
export const cordonTimeOf = (node: KubernetesNode | undefined) => read(node, "cordoned");

/** Whether phoebe, rather than a user, has cordoned a Node. */
export const hasOurCordon = (node: KubernetesNode | undefined) => cordonTimeOf(node) !== undefined;

/** Whether phoebe has started to drain or change a node, and has not verified it since. */
export const isUnverified = (node: KubernetesNode | undefined) =>
  hasOurCordon(node) || read(node, "unverified") !== undefined;

/** The hashes of the configs that phoebe applied. Empty for a new or not yet adopted Node. */
export const configHashesOf = (node: KubernetesNode | undefined) =>
  read(node, "configHashes")?.split(",") ?? [];

/** A Talos version and schematic, in the form in which the `image` annotation holds them. */
export const imageIdOf = (image: { talosVersion: string; schematicId: string }) =>
  `${image.schematicId}:${image.talosVersion}`;

/** The value of a Node's `image` annotation. Undefined for a new or not yet adopted Node. */
export const recordedImageOf = (node: KubernetesNode) => read(node, "image");

/** The generation recorded on a Node. Defaults to 1. */
export const generationOf = (node: KubernetesNode) => Number(read(node, "generation")) || 1;

/** Whether a node has rebooted since its inventory was recorded. */
export function hasRebooted(node: KubernetesNode): boolean {
  const inventory = pendingChangeOf(node)?.inventory;
  return inventory !== undefined && inventory.bootId !== node.status.nodeInfo.bootID;
}

/** New annotation values. `null` removes an annotation, and `undefined` leaves it alone. */
export type AnnotationUpdate = Partial<Record<keyof typeof annotations, string | null>>;

/**
 * Updates phoebe's annotations on a Node, if they differ. Setting or removing `cordoned` also
 * cordons or uncordons the Node, in the same request.
 */
export async function annotate(
  api: KubernetesClient,
  node: KubernetesNode,
  update: AnnotationUpdate,
) {
  const keys = Object.keys(update) as (keyof AnnotationUpdate)[];
  const changed = keys.filter(
    (key) => update[key] !== undefined && update[key] !== (read(node, key) ?? null),
  );
  const spec = update.cordoned
    ? { spec: { unschedulable: true } }
    : changed.includes("cordoned") && { spec: { unschedulable: null } };
  if (changed.length === 0 && !spec) return;

  const values = Object.fromEntries(changed.map((key) => [annotations[key], update[key]]));
  await patchNode(api, node, { metadata: { annotations: values }, ...spec });
}

/** Applies a JSON merge patch to a Node. */
export async function patchNode(api: KubernetesClient, node: KubernetesNode, body: object) {
  await api.request(`/api/v1/nodes/${node.metadata.name}`, { method: "PATCH", body });
}
