/**
 * Wraps each change to a running node in safety checks (gates). The Node is annotated as
 * "unverified" from before the change until it has passed its health checks, so that a later run
 * can tell that a change failed or was interrupted.
 */

import { changesBetween } from "../../machine-config/parse.ts";
import { reportUncordoned } from "../gates/drain.ts";
import { type GateRequest, type RecheckSafety, StalePlanError, withGates } from "../gates/gates.ts";
import type { Context } from "../model/context.ts";
import { type NodeRef, type NodeSpec, nameOf } from "../model/declared.ts";
import {
  applyTransition,
  beginChange,
  cancelChange,
  failChange,
  failUnrecordedChange,
  type OwnChange,
  type PendingChange,
  pendingChangeOf,
  type Transition,
} from "../model/node-state.ts";
import { orUnknown, RolloutError, waitFor } from "../model/wait.ts";
import { isUp } from "../observe/etcd.ts";
import { takeInventory } from "../observe/health.ts";
import { anyApiServer, getNode, listNodes, whyNotReady, withApi } from "../observe/kubernetes.ts";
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
  const state: ChangeState = { wasRecorded: false, hasBegun: false };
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
    if (state.wasRecorded) await assertChangeIsOurs(context, node);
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
    const { thisProcess } = context;
    if (!mayHaveChanged) return tryTransition(context, node, cancelChange(thisProcess, state));
    return isApiDown
      ? recordFailedChange(context, target, request)
      : tryTransition(context, node, failChange(thisProcess.id));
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
  wasRecorded: boolean;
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

/** Records the change, with everything that must return after its reboot. */
async function recordPendingChange(
  context: Context,
  target: Target,
  request: ChangeRequest,
  state: ChangeState,
) {
  const { node, observedNode, runId, replacedOsSettings } = target;
  const inherited = pendingChangeOf(await withApi(context, (api) => getNode(api, node)));
  state.inherited = inherited;

  await withApi(context, async (api) => {
    const kubeNode = await getNode(api, node);
    if (!kubeNode) return;
    const canTakeInventory = request.reboots && !whyNotReady(kubeNode);
    const options = { config: observedNode.active, replacedOsSettings };
    const inventory =
      inherited?.inventory ??
      (canTakeInventory ? await takeInventory(context, api, node, kubeNode, options) : undefined);
    const change = ownChangeOf(context, target, request);
    await applyTransition(api, kubeNode, beginChange(change, { runId, inherited, inventory }));
    state.wasRecorded = true;
  });
}

const recordFailedChange = (context: Context, target: Target, request: ChangeRequest) =>
  tryTransition(context, target.node, failUnrecordedChange(ownChangeOf(context, target, request)));

function ownChangeOf(
  { thisProcess }: Context,
  { observedNode }: Target,
  { disruption, configs }: ChangeRequest,
): OwnChange {
  const kind = disruption === "upgrade" ? "upgrade" : "config";
  return { kind, operatorId: thisProcess.id, active: observedNode.active, configs };
}

/** Writes a transition, ignoring API failures. Use it only for those that the next run repeats. */
export async function tryTransition(context: Context, node: NodeRef, transition: Transition) {
  const send = async () => {
    const api = await anyApiServer(context);
    const kubeNode = await getNode(api, node);
    if (!kubeNode) return;
    const { uncordoned } = await applyTransition(api, kubeNode, transition);
    if (uncordoned) reportUncordoned(context, node.hostname, kubeNode);
  };
  await orUnknown(send());
}
