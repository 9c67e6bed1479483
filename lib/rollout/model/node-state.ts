/**
 * The states that a node can be in, and the transitions between them.
 *
 * A node has two states. The state of its machine is observed (`ObservedNode`, in
 * observe/observe.ts), and is one of:
 *
 *   maintenance   It has no config, and can be installed.
 *   configured    It has this cluster's config. It may still be installing Talos, or joining.
 *   unreachable   It does not answer, for example while it reboots.
 *   foreign       It belongs to another cluster.
 *
 * The state of phoebe's work on it is recorded, in the annotations of its Kubernetes Node
 * (`NodeState`, below). Only this file knows their keys and values.
 *
 *   unrecorded    It has no Node, or is new, or is being adopted. Nothing counts as drift.
 *   settled       Its config is recorded, and no change is pending. It need not be healthy.
 *   draining      phoebe has cordoned it, and has not begun the change.
 *   changing      A run has begun a change. That run may have been killed since.
 *   failed        Its change has not passed verification, and no run claims it. A reinstalled
 *                 node is also in this state until it is verified.
 *
 *              recordRunning           cordon           beginChange           failChange
 *   unrecorded ------------> settled --------> draining ----------> changing ----------> failed
 *                             ^   ^  <--------                        | ^                 | |
 *                             |   |   uncordon                        | +-- beginChange --+ |
 *                             |   +--- completeChange, cancelChange --+                     |
 *                             +------- completeChange --------------------------------------+
 *
 * - A change that needs no drain begins in `settled`, or in `unrecorded`.
 * - `cancelChange` returns to the state before the change, which may be `failed`.
 * - `completeChange` also ends `draining`.
 * - `recordReinstall` leads from any state to `failed`. So does `failUnrecordedChange`, except that
 *   a node which another run is `changing` stays so.
 * - `discardRestoredChange` ends a drain or a change that an etcd snapshot has brought back.
 * - `recordOutageRepair`, like `recordRunning`, ends `unrecorded`.
 * - The other transitions update the record, and keep the state.
 *
 * `draining`, `changing` and `failed` are "unverified": the next run repairs such a node first, and
 * disrupts no healthy node while it is unhealthy. "Paused" is not a state but a setting, and
 * "blocked" is a finding of the plan (validation/refusals.ts).
 *
 * The two states are independent, because a Node outlives its machine. A `changing` node is
 * `unreachable` during its reboot. A machine in `maintenance` that has a Node has lost its disk.
 * Unlike Pulumi's state, annotations are written before a change, so a killed run is not mistaken
 * for drift. They are also visible to every operator, and survive the loss of that state.
 */
import { type KubernetesClient, patchNode } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { hashesOfConfig } from "../../machine-config/impact.ts";
import { removeLineBreaks } from "../../util/lines.ts";
import { areStrings } from "./conditions.ts";
import type { NodeReading } from "./reading.ts";
import { isNodeReading, newNodeReading } from "./reading.ts";

/** The state of phoebe's work on a node, with what it has recorded about the node. */
export type NodeState = NodeRecord &
  (
    | { readonly state: "unrecorded" | "settled" | "draining" }
    | { readonly state: "changing" | "failed"; readonly change: PendingChange }
  );

/** What a Node may hold in any state. */
interface NodeRecord {
  /** The hashes of the configs that phoebe applied. Empty until the first is recorded. */
  readonly configHashes: readonly string[];
  /** The image that it ran when it last matched its declaration. Undefined if that is unknown. */
  readonly imageId: string | undefined;
  /** The node's `generation` when it was last installed or recorded. Defaults to 1. */
  readonly generation: number;
  /**
   * When phoebe cordoned it, in RFC 3339 format. A manual cordon has no time, and is never removed.
   * By the time, a run can tell that its cordon was removed and another one was set.
   */
  readonly cordonTime: string | undefined;
  /** Whether it has rebooted since its pending change began. */
  readonly hasRebooted: boolean;
}

/** A change that has not passed verification. */
export interface PendingChange {
  readonly kind: "upgrade" | "config";
  /** The ID of the process that began the change. */
  readonly operatorId: string;
  /** The ID of the `pulumi up` or the command that is making the change. Absent once `failed`. */
  readonly runId?: string;
  /** Absent after a reinstall: nothing that the old machine lacked is excused. */
  readonly reading?: NodeReading;
}

interface TalosImage {
  readonly talosVersion: string;
  readonly schematicId: string;
}

const keys = {
  cordoned: "phoebe.dev/cordoned",
  unverified: "phoebe.dev/unverified",
  configHashes: "phoebe.dev/config-hashes",
  image: "phoebe.dev/image",
  installed: "phoebe.dev/installed",
  generation: "phoebe.dev/generation",
} as const;

// Reading the state

/** Parses a Node's annotations. A node without a Node is `unrecorded`. */
export function nodeStateOf(node: KubernetesNode | undefined): NodeState {
  const read = (key: keyof typeof keys) => node?.metadata.annotations?.[keys[key]];
  const change = parseChange(read("unverified"));
  const record: NodeRecord = {
    configHashes: read("configHashes")?.split(",") ?? [],
    imageId: read("image"),
    generation: /^[1-9]\d{0,8}$/.test(read("generation") ?? "") ? Number(read("generation")) : 1,
    cordonTime: read("cordoned"),
    hasRebooted:
      change?.reading?.hardware !== undefined &&
      change.reading.bootId !== node?.status.nodeInfo.bootID,
  };

  if (change) return { ...record, state: change.runId ? "changing" : "failed", change };
  if (record.cordonTime !== undefined) return { ...record, state: "draining" };
  return { ...record, state: record.configHashes.length > 0 ? "settled" : "unrecorded" };
}

function parseChange(text: string | undefined): PendingChange | undefined {
  if (text === undefined) return undefined;
  // An annotation that was damaged by hand still means that the node is unverified.
  const unknown: PendingChange = { kind: "config", operatorId: "" };
  try {
    const change = { ...unknown, ...removeLineBreaks(JSON.parse(text)) };
    return isWellFormed(change) ? change : unknown;
  } catch {
    return unknown;
  }
}

/** A kubelet can write the annotations of its own Node, so they are input like any other. */
const isWellFormed = ({ kind, operatorId, runId = "", reading }: PendingChange) =>
  ["upgrade", "config"].includes(kind) &&
  areStrings([operatorId, runId]) &&
  (reading === undefined || isNodeReading(reading));

const changeIn = (node: NodeState) => ("change" in node ? node.change : undefined);

/** Identifies an image in annotations. */
export const imageIdOf = ({ schematicId, talosVersion }: TalosImage) =>
  `${schematicId}:${talosVersion}`;

/** Whether phoebe has started to drain or change a node, and has not verified it since. */
export const isUnverified = (node: KubernetesNode | undefined) =>
  ["draining", "changing", "failed"].includes(nodeStateOf(node).state);

/** The change of a `changing` or `failed` node. */
export const pendingChangeOf = (node: KubernetesNode | undefined) => changeIn(nodeStateOf(node));

/** Whether this run is changing a node, and has not failed at it. */
export function isChangingInRun(node: KubernetesNode | undefined, runId: string): boolean {
  const current = nodeStateOf(node);
  return current.state === "changing" && current.change.runId === runId;
}

/** Whether phoebe, rather than a user, has cordoned a Node. */
export const hasOurCordon = (node: KubernetesNode | undefined) =>
  nodeStateOf(node).cordonTime !== undefined;

/** Whether a node has rebooted since its pending change began. */
export const hasRebooted = (node: KubernetesNode | undefined) => nodeStateOf(node).hasRebooted;

/** Whether any config is recorded. A new or adopted node has none, even while it is changing. */
export const hasRecordedConfig = (node: KubernetesNode | undefined) =>
  nodeStateOf(node).configHashes.length > 0;

/** Whether configs are recorded for a node, and `active` has the protected settings of none. */
export function hasConfigDrifted(node: KubernetesNode | undefined, active: string): boolean {
  const { configHashes } = nodeStateOf(node);
  return configHashes.length > 0 && !isAmong(configHashes, active);
}

function isAmong(hashes: readonly string[], config: string): boolean {
  const [ofProtected, ofAll] = hashesOfConfig(config);
  return hashes.includes(ofProtected) || hashes.includes(ofAll);
}

/** Whether a node's config has drifted in a setting that needs a reboot. */
export function haveBootSettingsDrifted(node: KubernetesNode | undefined, active: string): boolean {
  if (!hasConfigDrifted(node, active)) return false;
  const [, , ofRebootOnly] = hashesOfConfig(active);
  return !nodeStateOf(node).configHashes.includes(ofRebootOnly);
}

/** Whether this is the image that a node ran when it last matched its declaration. */
export const isRecordedImage = (node: KubernetesNode | undefined, image: TalosImage) =>
  nodeStateOf(node).imageId === imageIdOf(image);

/**
 * The ID of the image that phoebe may have installed since this boot began, and that the next boot
 * would start. It is independent of the states above, and ends with any reboot.
 */
export function pendingInstallationOf(
  node: KubernetesNode | undefined,
  bootId = node?.status.nodeInfo.bootID,
): string | undefined {
  const [recordedBootId, imageId] = node?.metadata.annotations?.[keys.installed]?.split(" ") ?? [];
  return recordedBootId === bootId ? imageId : undefined;
}

/** The reading that a Node's pending change is verified against. Undefined if there is no change. */
export function pendingReadingOf(node: KubernetesNode | undefined): NodeReading | undefined {
  const change = pendingChangeOf(node);
  return change && (change.reading ?? newNodeReading);
}

// Transitions

/** A pure function from a node's state to its new annotations. `applyTransition` writes them. */
export type Transition = (node: NodeState) => AnnotationUpdate;

/** `null` removes an annotation, and `undefined` leaves it alone. */
type AnnotationUpdate = Partial<Record<keyof typeof keys, string | null>>;

/** A change that this process makes. */
export interface OwnChange extends Pick<PendingChange, "kind" | "operatorId" | "reading"> {
  /** The node's config before the change. */
  readonly active: string;
  /** The configs that the change makes active. */
  readonly configs: readonly string[];
}

/** Before a drain. It also makes the Node unschedulable. */
export function cordon(time: string): Transition {
  return () => ({ cordoned: time });
}

/** Removes phoebe's cordon, but never a manual one. A pending change remains. */
export const uncordon: Transition = () => ({ cordoned: null });

/** Before a change's first disruptive request. */
export function beginChange(change: OwnChange, runId: string | undefined): Transition {
  const { kind, operatorId, reading } = change;
  return (node) => markPending(node, { kind, operatorId, runId, reading }, change);
}

/** After verification with `config`, whichever run began the change. */
export function completeChange(config: string): Transition {
  // A config is never added here: if it is missing, it was changed outside phoebe.
  return ({ configHashes }) => ({
    unverified: null,
    cordoned: null,
    configHashes: isAmong(configHashes, config) ? withHashesOf([config], []) : undefined,
  });
}

/**
 * After a failure that may have changed the node. The workers that the same run changes in parallel
 * then stop too.
 */
export function failChange(operatorId: string): Transition {
  return (node) => {
    const pending = changeIn(node);
    if (pending?.operatorId !== operatorId) return {};
    return { unverified: JSON.stringify({ ...pending, runId: undefined }) };
  };
}

/**
 * Like `failChange`, for a change that began without the Kubernetes API or without a Node. Both may
 * be there now, and the next run would otherwise treat the node as verified. If another process's
 * change is pending, this one is added to it.
 */
export function failUnrecordedChange(change: OwnChange): Transition {
  const { kind, operatorId, reading } = change;
  return (node) =>
    markPending(node, { ...(changeIn(node) ?? { operatorId, reading }), kind }, change);
}

/**
 * After a failure that left the node untouched. Undoes `cordon` and `beginChange`.
 *
 * @param attempt.wasRecorded - Whether `beginChange` is known to have been written.
 * @param attempt.inherited - The pending change that `beginChange` replaced.
 * @param attempt.drains - Whether such a change drains its node. Any other may lack the lease, and
 *   would remove the cordon of the run that holds it.
 */
export function cancelChange(
  operator: { readonly id: string; hasExited(operatorId: string): boolean },
  attempt: {
    readonly wasRecorded: boolean;
    readonly inherited?: PendingChange;
    readonly drains: boolean;
  },
): Transition {
  return (node) => {
    const isOurs = changeIn(node)?.operatorId === operator.id;
    // Another run has taken the node over.
    if (attempt.wasRecorded && !isOurs) return {};

    const earlier = isOurs ? attempt.inherited : changeIn(node);
    const cordoned = attempt.drains ? null : undefined;
    if (!earlier) return { unverified: null, cordoned };
    // The run that began the earlier change may still be relying on the cordon.
    const isAbandoned = !earlier.runId || operator.hasExited(earlier.operatorId);
    return {
      unverified: JSON.stringify(earlier),
      cordoned: isOurs && isAbandoned && !node.hasRebooted ? cordoned : undefined,
    };
  };
}

/**
 * Records what a node runs, as the reference for drift. The generation never decreases.
 *
 * @param running.image - Undefined keeps the recorded image.
 */
export function recordRunning(running: {
  readonly config: string;
  readonly image: TalosImage | undefined;
  readonly generation: number;
}): Transition {
  return ({ state, configHashes, generation }) => ({
    // Another run may be in the middle of changing the node, and needs its hashes.
    configHashes: withHashesOf([running.config], state === "settled" ? [] : configHashes),
    image: running.image && imageIdOf(running.image),
    generation: String(Math.max(running.generation, generation)),
  });
}

/** After a config change during an outage, for which `beginChange` could not be written. */
export function recordOutageRepair(config: string): Transition {
  return () => ({ configHashes: withHashesOf([config], []) });
}

/** Before an upgrade's installation. Without an image, it records that none is pending. */
export function recordInstallation(
  bootId: string | undefined,
  imageId: string | undefined,
): Transition {
  return () => ({ installed: imageId ? `${bootId} ${imageId}` : null });
}

/** After an upgrade has passed verification. */
export function recordImage(image: TalosImage): Transition {
  return () => ({ image: imageIdOf(image), installed: null });
}

/** Before a reinstall. The machine may boot another Talos from its disk, which is not drift. */
export const forgetImage: Transition = () => ({ image: null });

/**
 * After a reinstall has begun. It replaces any pending change, so that verification does not expect
 * the old hardware. The new change belongs to no run, so it halts others until it is verified.
 * Recording the generation prevents a second reinstall.
 *
 * @param reinstall.firstConfig - What was sent. For an older Talos, that is less than is declared.
 */
export function recordReinstall(reinstall: {
  readonly operatorId: string;
  readonly generation: number;
  readonly firstConfig: string;
}): Transition {
  const { operatorId, generation, firstConfig } = reinstall;
  return () => ({
    unverified: JSON.stringify({ kind: "config", operatorId } satisfies PendingChange),
    generation: String(generation),
    configHashes: withHashesOf([firstConfig], []),
  });
}

/**
 * After an etcd restore. A snapshot that was taken during a rollout brings back its cordon and its
 * change, although that rollout is over.
 *
 * @param bootId - The node's boot ID before the restore. A change with this ID is a reboot that an
 *   interrupted run of this restore began, and is kept.
 */
export function discardRestoredChange(bootId: string | undefined): Transition {
  return (node) => ({
    cordoned: null,
    image: null,
    unverified: changeIn(node)?.reading?.bootId === bootId ? undefined : null,
  });
}

function markPending(
  node: NodeState,
  pending: PendingChange,
  { active, configs }: OwnChange,
): AnnotationUpdate {
  // The new hashes are added to the old ones, so that no config is drift if the run is killed.
  const sources = node.configHashes.length > 0 ? configs : [active, ...configs];
  return {
    unverified: JSON.stringify(pending),
    configHashes: configs.length > 0 ? withHashesOf(sources, node.configHashes) : undefined,
    // Until an upgrade is verified, the node may run either image.
    image: pending.kind === "upgrade" ? null : undefined,
  };
}

const withHashesOf = (configs: readonly string[], hashes: readonly string[]) =>
  [...new Set([...hashes, ...configs.flatMap(hashesOfConfig)])].join();

// Writing the state

/**
 * Writes a transition to a Node, unless it changes nothing. Setting or removing phoebe's cordon
 * also sets `spec.unschedulable`, in the same request.
 *
 * @returns Whether that removed phoebe's cordon.
 */
export async function applyTransition(
  api: KubernetesClient,
  node: KubernetesNode,
  transition: Transition,
): Promise<{ readonly uncordoned: boolean }> {
  const update = transition(nodeStateOf(node));
  const changed = Object.entries(update)
    .map(([name, value]) => [keys[name as keyof typeof keys], value] as const)
    .filter(([, value]) => value !== undefined)
    .filter(([key, value]) => value !== (node.metadata.annotations?.[key] ?? null));
  const uncordoned = update.cordoned === null && hasOurCordon(node);

  if (changed.length > 0 || update.cordoned) {
    await patchNode(api, node.metadata.name, {
      metadata: { annotations: Object.fromEntries(changed) },
      ...(update.cordoned && { spec: { unschedulable: true } }),
      ...(uncordoned && { spec: { unschedulable: null } }),
    });
  }
  return { uncordoned };
}

/** Whether the user has cordoned a Node. phoebe never removes such a cordon. */
export const hasManualCordon = (kubeNode: KubernetesNode) =>
  kubeNode.spec.unschedulable === true && !hasOurCordon(kubeNode);
