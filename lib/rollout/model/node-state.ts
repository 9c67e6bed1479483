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
 * The state of phoebe's work on the node is recorded in the annotations of its Kubernetes Node
 * (`NodeState`, below). Only this file knows their values, and node-annotations.ts keeps a kubelet
 * from forging them.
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
 *   a node stays `changing` if another run is changing it.
 * - `discardRestoredChange` ends a drain or a change that an etcd snapshot has brought back.
 * - `recordOutageRepair`, like `recordRunning`, ends `unrecorded`.
 * - The other transitions update the record, and keep the state.
 *
 * `draining`, `changing` and `failed` are together called "unverified". The next run repairs an
 * unverified node first, and disrupts no healthy node while the unverified node is unhealthy.
 * "Paused" is not a state but a setting, and "blocked" is a result of planning
 * (validation/refusals.ts).
 *
 * The machine's state and the recorded state are independent, because a Node outlives its machine.
 * A `changing` node is `unreachable` during its reboot. A machine in `maintenance` that has a Node
 * has lost its disk.
 *
 * Unlike Pulumi's state, annotations are written before a change, so a killed run is not mistaken
 * for drift. Annotations are also visible to every operator, and survive the loss of Pulumi's
 * state.
 */
import { type KubernetesClient, patchNode } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { hashesOfConfig } from "../../machine-config/impact.ts";
import { removeLineBreaks } from "../../util/lines.ts";
import { areStrings } from "./conditions.ts";
import type { HealthSnapshot } from "./health-snapshot.ts";
import { isHealthSnapshot, newNodeHealth } from "./health-snapshot.ts";
import {
  type AnnotationName,
  type AnnotationUpdate,
  alteredAnnotationsOf,
  alteredValue,
  annotationPatch,
  readAnnotation,
} from "./node-annotations.ts";

/** The state of phoebe's work on a node, together with what phoebe has recorded about the node. */
export type NodeState = NodeRecord &
  (
    | { readonly state: "unrecorded" | "settled" | "draining" }
    | { readonly state: "changing" | "failed"; readonly change: PendingChange }
  );

/** The recorded values that a Node may have in any state. */
interface NodeRecord {
  /** The hashes of the configs that phoebe applied. Empty until the first is recorded. */
  readonly configHashes: readonly string[];
  /** The image that the node ran when it last matched its declaration. Undefined if unknown. */
  readonly imageId: string | undefined;
  /** The node's `generation` when it was last installed or recorded. Defaults to 1. */
  readonly generation: number;
  /**
   * When phoebe cordoned the node, in RFC 3339 format. A manual cordon has no time, and phoebe
   * never removes it. The time lets a run notice that its own cordon was removed and another was
   * set.
   */
  readonly cordonTime: string | undefined;
  /**
   * Whether the node has rebooted since its pending change began. Always false unless the change
   * recorded the node's hardware, which happens before a Ready node reboots.
   */
  readonly hasRebooted: boolean;
}

/** A change that has not passed verification. */
export interface PendingChange {
  readonly kind: "upgrade" | "config";
  /** The ID of the process that began the change. */
  readonly processId: string;
  /** The ID of the `pulumi up` or the command that is making the change. Absent once `failed`. */
  readonly runId?: string;
  /**
   * The node's health before the change. Absent after a reinstall, so that the new machine is not
   * compared with the old one.
   */
  readonly healthBefore?: HealthSnapshot;
}

interface TalosImage {
  readonly talosVersion: string;
  readonly schematicId: string;
}

// Reading the state

/** Parses a Node's annotations. A node without a Node is `unrecorded`. */
export function nodeStateOf(node: KubernetesNode | undefined): NodeState {
  const read = (name: AnnotationName) => readAnnotation(node, name);
  const change = parseChange(read("unverified"));
  // A node with altered annotations has no recorded config, so a run that allows the node's drift
  // records everything again.
  const hashes = alteredAnnotationsOf(node).length > 0 ? undefined : read("configHashes");
  const record: NodeRecord = {
    configHashes: hashes?.split(",") ?? [],
    imageId: read("image"),
    generation: /^[1-9]\d{0,8}$/.test(read("generation") ?? "") ? Number(read("generation")) : 1,
    cordonTime: read("cordoned"),
    hasRebooted:
      change?.healthBefore?.hardware !== undefined &&
      change.healthBefore.bootId !== node?.status.nodeInfo.bootID,
  };

  if (change) return { ...record, state: change.runId ? "changing" : "failed", change };
  if (record.cordonTime !== undefined) return { ...record, state: "draining" };
  return { ...record, state: record.configHashes.length > 0 ? "settled" : "unrecorded" };
}

function parseChange(text: string | undefined): PendingChange | undefined {
  if (text === undefined) return undefined;
  // An annotation that was altered still means that the node is unverified.
  const unknown: PendingChange = { kind: "config", processId: "" };
  try {
    const change = { ...unknown, ...removeLineBreaks(JSON.parse(text)) };
    return isWellFormed(change) ? change : unknown;
  } catch {
    return unknown;
  }
}

/** Validates a parsed change. Its health snapshot holds what the node has reported about itself. */
const isWellFormed = ({ kind, processId, runId = "", healthBefore }: PendingChange) =>
  ["upgrade", "config"].includes(kind) &&
  areStrings([processId, runId]) &&
  (healthBefore === undefined || isHealthSnapshot(healthBefore));

const changeIn = (node: NodeState) => ("change" in node ? node.change : undefined);

/** Identifies an image in annotations. */
export const imageIdOf = ({ schematicId, talosVersion }: TalosImage) =>
  `${schematicId}:${talosVersion}`;

/** Whether phoebe has started to drain or change a node, and has not verified it since. */
export const isUnverified = (node: KubernetesNode | undefined) =>
  ["draining", "changing", "failed"].includes(nodeStateOf(node).state);

/** The change of a `changing` or `failed` node. */
export const pendingChangeOf = (node: KubernetesNode | undefined) => changeIn(nodeStateOf(node));

/** Whether this run has begun a change of the node, and that change has not failed. */
export function isChangingInRun(node: KubernetesNode | undefined, runId: string): boolean {
  const current = nodeStateOf(node);
  return current.state === "changing" && current.change.runId === runId;
}

/** Whether phoebe, rather than a user, has cordoned a Node. */
export const hasOurCordon = (node: KubernetesNode | undefined) =>
  nodeStateOf(node).cordonTime !== undefined;

/** Whether a node has rebooted since its pending change began. */
export const hasRebooted = (node: KubernetesNode | undefined) => nodeStateOf(node).hasRebooted;

/**
 * Whether any config is recorded. A node that is new to phoebe has none, even while it is changing.
 */
export const hasRecordedConfig = (node: KubernetesNode | undefined) =>
  nodeStateOf(node).configHashes.length > 0;

/**
 * Whether a node's active config was changed outside phoebe: configs are recorded, and none has the
 * same volumes, keys, CAs and settings that need a reboot as `active`.
 */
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
 * Returns the ID of an image that phoebe may have installed during the current boot, and that the
 * next boot would start. This record is independent of the states above, and any reboot voids it.
 * If the record was altered, any image may be installed, and the result matches no image's ID.
 */
export function pendingInstallationOf(
  node: KubernetesNode | undefined,
  bootId = node?.status.nodeInfo.bootID,
): string | undefined {
  const record = readAnnotation(node, "installed");
  if (record === alteredValue) return "unknown";
  const [recordedBootId, imageId] = record?.split(" ") ?? [];
  return recordedBootId === bootId ? imageId : undefined;
}

/**
 * Returns the node's health from before its pending change, which verification compares with.
 * Undefined if no change is pending.
 */
export function healthBeforeChangeOf(node: KubernetesNode | undefined): HealthSnapshot | undefined {
  const change = pendingChangeOf(node);
  return change && (change.healthBefore ?? newNodeHealth);
}

// Transitions

/** A pure function from a node's state to its new annotations. `applyTransition` writes them. */
export type Transition = (node: NodeState) => AnnotationUpdate;

/** A change that this process makes. */
export interface OwnChange extends Pick<PendingChange, "kind" | "processId" | "healthBefore"> {
  /** The node's config before the change. */
  readonly active: string;
  /** The configs that the change makes active. */
  readonly configs: readonly string[];
}

/** Records phoebe's cordon before a drain. `applyTransition` also makes the Node unschedulable. */
export function cordon(time: string): Transition {
  return () => ({ cordoned: time });
}

/** Removes phoebe's cordon, but never a manual cordon. A pending change remains. */
export const uncordon: Transition = () => ({ cordoned: null });

/** Records a change as pending. Apply it before the change's first disruptive request. */
export function beginChange(change: OwnChange, runId: string | undefined): Transition {
  const { kind, processId, healthBefore } = change;
  return (node) => markPending(node, { kind, processId, runId, healthBefore }, change);
}

/**
 * Clears the pending change and phoebe's cordon, once the node has passed verification with
 * `config`. It does not matter which run began the change.
 */
export function completeChange(config: string): Transition {
  // Never record a new config here: if its hash is missing, it was applied outside phoebe.
  return ({ configHashes }) => ({
    unverified: null,
    cordoned: null,
    configHashes: isAmong(configHashes, config) ? withHashesOf([config], []) : undefined,
  });
}

/**
 * Marks this process's pending change as failed, after an error that may have changed the node. The
 * workers that the same run is changing in parallel then stop too.
 */
export function failChange(processId: string): Transition {
  return (node) => {
    const pending = changeIn(node);
    if (pending?.processId !== processId) return {};
    return { unverified: JSON.stringify({ ...pending, runId: undefined }) };
  };
}

/**
 * Like `failChange`, for a change that was not recorded because the Kubernetes API was down or the
 * node had no Node. If both are available now, this keeps the next run from treating the node as
 * verified. If another process's change is pending, the failed change is merged into it.
 */
export function failUnrecordedChange(change: OwnChange): Transition {
  const { kind, processId, healthBefore } = change;
  return (node) =>
    markPending(node, { ...(changeIn(node) ?? { processId, healthBefore }), kind }, change);
}

/**
 * Undoes `cordon` and `beginChange`, after a failure that left the node untouched.
 *
 * @param attempt.wasRecorded - Whether `beginChange` is known to have been written.
 * @param attempt.earlierChange - The pending change that `beginChange` replaced.
 * @param attempt.drains - Whether this kind of change drains its node. If not, the cordon is left
 *   alone: this run may not hold the lease, and the cordon may belong to the run that does.
 */
export function cancelChange(
  thisProcess: { readonly id: string; hasExited(processId: string): boolean },
  attempt: {
    readonly wasRecorded: boolean;
    readonly earlierChange?: PendingChange;
    readonly drains: boolean;
  },
): Transition {
  return (node) => {
    const isOurs = changeIn(node)?.processId === thisProcess.id;
    // Another run has taken the node over.
    if (attempt.wasRecorded && !isOurs) return {};

    const earlier = isOurs ? attempt.earlierChange : changeIn(node);
    const cordoned = attempt.drains ? null : undefined;
    if (!earlier) return { unverified: null, cordoned };
    // The run that began the earlier change may still be relying on the cordon.
    const isAbandoned = !earlier.runId || thisProcess.hasExited(earlier.processId);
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
    // Keep the old hashes unless the node is settled: another run may be changing the node.
    configHashes: withHashesOf([running.config], state === "settled" ? [] : configHashes),
    image: running.image && imageIdOf(running.image),
    generation: String(Math.max(running.generation, generation)),
  });
}

/**
 * Records the config that was applied during an API outage, when `beginChange` could not be
 * written.
 */
export function recordOutageRepair(config: string): Transition {
  return () => ({ configHashes: withHashesOf([config], []) });
}

/** Records the image that an upgrade is about to install. Without an image, clears the record. */
export function recordInstallation(
  bootId: string | undefined,
  imageId: string | undefined,
): Transition {
  return () => ({ installed: imageId ? `${bootId} ${imageId}` : null });
}

/** Records a node's image, once its upgrade has passed verification. */
export function recordImage(image: TalosImage): Transition {
  return () => ({ image: imageIdOf(image), installed: null });
}

/**
 * Clears the recorded image before a reinstall. The machine may boot another Talos version from its
 * disk, which must not count as drift.
 */
export const forgetImage: Transition = () => ({ image: null });

/**
 * Records that a reinstall has begun. This replaces any pending change, so that verification does
 * not expect the old hardware. The new change belongs to no run, so the node is `failed` until it
 * is verified, and holds up the changes of other nodes while it is unhealthy. Recording the
 * generation prevents a second reinstall.
 *
 * @param reinstall.firstConfig - The config that was sent. For an older Talos on the disk, that is
 *   a minimal config instead of the declared one.
 */
export function recordReinstall(reinstall: {
  readonly processId: string;
  readonly generation: number;
  readonly firstConfig: string;
}): Transition {
  const { processId, generation, firstConfig } = reinstall;
  return () => ({
    unverified: JSON.stringify({ kind: "config", processId } satisfies PendingChange),
    generation: String(generation),
    configHashes: withHashesOf([firstConfig], []),
  });
}

/**
 * Clears the cordon, the image and the pending change after an etcd restore. A snapshot that was
 * taken during a rollout brings them back, although that rollout is over.
 *
 * @param bootId - The node's boot ID before the restore. A pending change with this boot ID is
 *   kept, because it is a reboot that an interrupted run of this same restore began.
 */
export function discardRestoredChange(bootId: string | undefined): Transition {
  return (node) => ({
    cordoned: null,
    image: null,
    unverified: changeIn(node)?.healthBefore?.bootId === bootId ? undefined : null,
  });
}

function markPending(
  node: NodeState,
  pending: PendingChange,
  { active, configs }: OwnChange,
): AnnotationUpdate {
  // Keep the old hashes beside the new ones, so that neither config looks like a manual change if
  // the run is killed.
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
 * @returns Whether the transition removed phoebe's cordon.
 */
export async function applyTransition(
  api: KubernetesClient,
  node: KubernetesNode,
  transition: Transition,
): Promise<{ readonly uncordoned: boolean }> {
  const update = transition(nodeStateOf(node));
  const metadata = annotationPatch(node, update);
  const uncordoned = update.cordoned === null && hasOurCordon(node);

  if (metadata || update.cordoned) {
    await patchNode(api, node.metadata.name, {
      metadata,
      ...(update.cordoned && { spec: { unschedulable: true } }),
      ...(uncordoned && { spec: { unschedulable: null } }),
    });
  }
  return { uncordoned };
}

/** Whether the user has cordoned a Node. phoebe never removes such a cordon. */
export const hasManualCordon = (kubeNode: KubernetesNode) =>
  kubeNode.spec.unschedulable === true && !hasOurCordon(kubeNode);
