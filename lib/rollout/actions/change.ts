/**
 * Wraps each change to a running node in safety checks (gates). The Node is annotated as
 * "unverified" from before the change until it has passed its health checks, so that a later run
 * can tell that a change failed or was interrupted.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { hashProtectedSettings } from "../../machine-config/impact.ts";
import { changedOsSettings } from "../../machine-config/os-settings.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { reportUncordoned } from "../gates/drain.ts";
import { type GateRequest, type RecheckSafety, StalePlanError, withGates } from "../gates/gates.ts";
import type { Context } from "../model/context.ts";
import { type NodeRef, type NodeSpec, nameOf } from "../model/declared.ts";
import { orUnknown, RolloutError, waitFor } from "../model/wait.ts";
import { isUp } from "../observe/etcd.ts";
import { takeInventory } from "../observe/health.ts";
import { anyApiServer, getNode, listNodes, whyNotReady, withApi } from "../observe/kubernetes.ts";
import {
  type AnnotationUpdate,
  annotate,
  configHashesOf,
  hasRebooted,
  type PendingChange,
  pendingChangeOf,
} from "../observe/node-record.ts";
import {
  type ConfiguredNode,
  hasJoined,
  mayHaveJoined,
  type ObservedApi,
} from "../observe/observe.ts";

/** The node to change, and its state at the time when the change was planned. */
export interface Target {
  readonly node: NodeSpec;
  /** The node's observed state. */
  readonly observedNode: ConfiguredNode;
  /** The observed state of the Kubernetes API. */
  readonly api: ObservedApi["state"];
  /** Whether an earlier change to the node had not passed verification. */
  readonly wasUnverified: boolean;
  /**
   * Whether a config change follows the node's upgrade. If so, its extension services are only
   * verified after that change, because they may need the new config to start.
   */
  readonly isConfiguredAfterUpgrade?: boolean;
  /** The IDs of the volumes, kernel modules and sysctls which that config change replaces. */
  readonly replacedOsSettings?: readonly string[];
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
  /** The ID of the `pulumi up` or the command that makes the change. */
  readonly runId: string | undefined;
}

/** Describes a change, so that the right safety gates are selected. */
export interface ChangeRequest extends Pick<GateRequest, "disruption" | "newVersion" | "reboots"> {
  /** The configs that the change will make active. */
  readonly configs: readonly string[];
}

/** A change failed before it had any effect, so the node can be uncordoned. */
export class NotAppliedError extends RolloutError {}

/**
 * Passes the gates, annotates the Node as unverified, and runs `act`. `act` must end with
 * `verifyNode`, which removes the annotation. For a node that has not joined a cluster, both the
 * gates and the annotation are skipped.
 *
 * @param act - Must call `recheckSafety`, which checks the gates again, before each disruptive
 *   request.
 */
export async function changeNode(
  context: Context,
  target: Target,
  request: ChangeRequest,
  act: (recheckSafety: RecheckSafety) => Promise<void>,
): Promise<void> {
  if (!mayHaveJoined(target.observedNode))
    return changeBeforeJoining(context, target, request, act);

  const { node, peers, runId } = target;
  const state: ChangeState = { isRecorded: false, hasBegun: false };
  const isApiDown = target.api !== "ready";
  // Three kinds of change must work without the Kubernetes API: those that restart nothing
  // ("live"), those that repair the API ("outage"), and those for which the user skips the
  // cluster-wide lock (the lease).
  const needsNoApi =
    ["live", "outage"].includes(request.disruption) ||
    context.overrides.skipGates.includes("lease");
  if (isApiDown && !needsNoApi) {
    await withApi(context, listNodes);
    throw apiIsBack();
  }

  const assertUnchanged = async () => {
    const mayBeBack = isApiDown && !state.hasBegun;
    if (mayBeBack && (await orUnknown(anyApiServer(context).then(listNodes)))) throw apiIsBack();
    await assertMachineUnchanged(context, target, state.hasBegun ? request.configs : []);
    if (state.isRecorded) await assertChangeIsOurs(context, node);
  };
  const run = async (recheckSafety: RecheckSafety) => {
    if (!isApiDown) await recordPendingChange(context, target, request, state);
    await act(async () => {
      await recheckSafety();
      state.hasBegun = true;
    });
  };

  const cleanUp = (error: unknown) => {
    const mayHaveChanged = state.hasBegun && !(error instanceof NotAppliedError);
    return isApiDown && mayHaveChanged
      ? recordFailedChange(context, target, request)
      : cleanUpAfterFailure(context, node, state, mayHaveChanged);
  };
  await withGates(context, { ...request, node, peers, runId, assertUnchanged, cleanUp }, run);
}

/**
 * Creates the error that forces a new plan once the Kubernetes API is back. The old plan could not
 * read the Node's annotations, so it may have missed drift or an unverified change.
 */
const apiIsBack = () =>
  new StalePlanError("The Kubernetes API is available again. Run this again.");

/**
 * Changes a node that has not joined the cluster. It can join at any time, for example during an
 * image pull, and from then on the safety gates apply.
 */
function changeBeforeJoining(
  context: Context,
  target: Target,
  request: ChangeRequest,
  act: (recheckSafety: RecheckSafety) => Promise<void>,
): Promise<void> {
  const { node } = target;
  let hasBegun = false;
  const check = async () => {
    await assertMachineUnchanged(context, target, hasBegun ? request.configs : []);
    if (await hasJoined(context, node))
      throw new StalePlanError(`${nameOf(node)} has joined the cluster. Run this again.`);
    hasBegun = true;
  };
  return act(() => waitFor(context, nameOf(node), check)).catch(async (error) => {
    // If the node has joined meanwhile, later runs must see that its change failed.
    if (hasBegun && !(error instanceof NotAppliedError) && !context.signal.aborted)
      await recordFailedChange(context, target, request);
    throw error;
  });
}

interface ChangeState {
  /** Whether this run has annotated the Node with the pending change. */
  isRecorded: boolean;
  /** Whether a disruptive request may have been sent. */
  hasBegun: boolean;
  /** The change that an earlier run began on this node and did not verify, if any. */
  inherited?: PendingChange;
}

/**
 * Checks that the machine has neither rebooted nor got another config since it was planned.
 *
 * @param sentConfigs - The configs that this change may already have made active.
 */
async function assertMachineUnchanged(
  { talos }: Context,
  { node, observedNode }: Target,
  sentConfigs: readonly string[],
): Promise<void> {
  const [{ active }, bootId, [machine]] = await Promise.all([
    talos.configs(node.address),
    talos.bootId(node.address),
    talos.machineStatuses([node.address]),
  ]);
  const expected = [observedNode.active, ...sentConfigs];
  const isSame =
    bootId === observedNode.details?.bootId &&
    isUp(machine?.stage) &&
    expected.some((config) => changesBetween(active, config).length === 0);
  if (!isSame)
    throw new StalePlanError(`${nameOf(node)} has changed since it was planned. Run this again.`);
}

/** Workers may be changed without the lease, so another run may have taken this one over. */
async function assertChangeIsOurs(context: Context, node: NodeRef): Promise<void> {
  const kubeNode = await getNode(await anyApiServer(context), node);
  if (kubeNode && pendingChangeOf(kubeNode)?.operatorId !== context.thisProcess.id)
    throw takenOverError(node);
}

/** The error for a node that another run has begun to change. */
export const takenOverError = (node: NodeRef) =>
  new RolloutError(
    `Another run is working on ${nameOf(node)}. Run this again when it has finished.`,
  );

/**
 * Annotates the Node with this process's ID (`operatorId`) and with what to verify afterwards: the
 * changed volumes, kernel modules and sysctls (`effects`), and everything that must return after a
 * reboot (`inventory`).
 */
async function recordPendingChange(
  context: Context,
  { node, observedNode, runId, replacedOsSettings }: Target,
  request: ChangeRequest,
  state: ChangeState,
) {
  const operatorId = context.thisProcess.id;
  state.inherited = pendingChangeOf(await withApi(context, (api) => getNode(api, node)));

  await withApi(context, async (api) => {
    const kubeNode = await getNode(api, node);
    if (!kubeNode) return;
    const canTakeInventory = request.reboots && !whyNotReady(kubeNode);
    const options = { config: observedNode.active, replacedOsSettings };
    const pending: PendingChange = {
      ...describeChange(observedNode, request, state.inherited),
      operatorId,
      runId,
      inventory:
        state.inherited?.inventory ??
        (canTakeInventory ? await takeInventory(context, api, node, kubeNode, options) : undefined),
    };
    await annotate(api, kubeNode, annotationsFor(pending, kubeNode, observedNode, request));
    state.isRecorded = true;
  });
}

/**
 * Annotates the Node after a failed change that began without the Kubernetes API, or without a
 * Node. Both may be there now, and the next run would otherwise treat the node as verified.
 */
function recordFailedChange(
  context: Context,
  { node, observedNode }: Target,
  request: ChangeRequest,
): Promise<void> {
  return tryAnnotate(context, node, (kubeNode) => {
    const earlier = pendingChangeOf(kubeNode);
    const pending: PendingChange = {
      operatorId: context.thisProcess.id,
      ...earlier,
      ...describeChange(observedNode, request, earlier),
    };
    return annotationsFor(pending, kubeNode, observedNode, request);
  });
}

/** Marks a Node as unverified, and keeps the change from looking like a manual one. */
function annotationsFor(
  pending: PendingChange,
  kubeNode: KubernetesNode,
  { active }: ConfiguredNode,
  { disruption, configs }: ChangeRequest,
): AnnotationUpdate {
  return {
    unverified: JSON.stringify(pending),
    configHashes: extendHashes(kubeNode, active, configs),
    // Until an upgrade is verified, the node may run either image.
    image: disruption === "upgrade" ? null : undefined,
  };
}

/** Returns a change's kind and what it affects, including what an earlier one left unverified. */
function describeChange(
  { active }: ConfiguredNode,
  { disruption, configs }: ChangeRequest,
  earlier: PendingChange | undefined,
): Pick<PendingChange, "kind" | "effects"> {
  const changedSettings = configs.flatMap((config) => changedOsSettings(active, config));
  return {
    kind: disruption === "upgrade" ? "upgrade" : "config",
    effects: [...new Set([...(earlier?.effects ?? []), ...changedSettings])],
  };
}

/** Adds the new configs' hashes, so that no config looks like drift if the run is killed. */
function extendHashes(
  kubeNode: KubernetesNode,
  active: string,
  configs: readonly string[],
): string | undefined {
  if (configs.length === 0) return undefined;
  const known = configHashesOf(kubeNode);
  const previous = known.length > 0 ? known : [hashProtectedSettings(active)];
  return [...new Set([...previous, ...configs.map(hashProtectedSettings)])].join();
}

/**
 * Updates the Node's annotations after a failure. If the node was not changed, it is uncordoned.
 * Otherwise it stays unverified, and the run ID is removed from its annotation. Workers that this
 * run updates in parallel then treat it as failed rather than in progress, and stop too.
 */
async function cleanUpAfterFailure(
  context: Context,
  node: NodeRef,
  state: ChangeState,
  mayHaveChanged: boolean,
) {
  await tryAnnotate(context, node, (kubeNode) => {
    const pending = pendingChangeOf(kubeNode);
    const isOurs = pending?.operatorId === context.thisProcess.id;
    if (state.isRecorded && !isOurs) return {};
    if (mayHaveChanged) {
      return isOurs ? { unverified: JSON.stringify({ ...pending, runId: undefined }) } : {};
    }
    return restoreEarlierChange(context, kubeNode, isOurs ? state.inherited : pending);
  });
}

/** Returns the annotation update that undoes this run's changes to a Node's annotations. */
function restoreEarlierChange(
  { thisProcess }: Context,
  kubeNode: KubernetesNode,
  earlier: PendingChange | undefined,
): AnnotationUpdate {
  if (!earlier) return { unverified: null, cordoned: null };
  const isOurs = pendingChangeOf(kubeNode)?.operatorId === thisProcess.id;
  // The run that began the earlier change may still be relying on the cordon.
  const isAbandoned = !earlier.runId || thisProcess.hasExited(earlier.operatorId);
  return {
    unverified: JSON.stringify(earlier),
    cordoned: isOurs && isAbandoned && !hasRebooted(kubeNode) ? null : undefined,
  };
}

/** Annotates a Node, ignoring API failures. Use it only for updates that the next run repeats. */
export async function tryAnnotate(
  context: Context,
  node: NodeRef,
  update: (kubeNode: KubernetesNode) => AnnotationUpdate,
) {
  const send = async () => {
    const api = await anyApiServer(context);
    const kubeNode = await getNode(api, node);
    if (!kubeNode) return;
    const values = update(kubeNode);
    await annotate(api, kubeNode, values);
    if (values.cordoned === null) reportUncordoned(context, node.hostname, kubeNode);
  };
  await orUnknown(send());
}
