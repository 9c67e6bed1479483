/** Wraps each change to a running node in safety gates, and tracks it in Node annotations. */

import type { KubernetesNode } from "../../clients/kubernetes-types.ts";
import { changesBetween } from "../../config/machine-config.ts";
import {
  type AnnotationUpdate,
  annotate,
  configHashesOf,
  hasRebooted,
  type PendingChange,
  pendingChangeOf,
} from "../annotations.ts";
import { hashProtectedSettings } from "../config-changes.ts";
import type { Context } from "../context.ts";
import { type NodeRef, type NodeSpec, nameOf } from "../declared.ts";
import { reportUncordoned } from "../drain.ts";
import { touchedEffects } from "../effects.ts";
import { isUp } from "../etcd.ts";
import { type Confirm, type GateRequest, StalePlanError, withGates } from "../gates.ts";
import { anyApiServer, getNode, listNodes, whyNotReady, withApi } from "../kubernetes.ts";
import { takeInventory } from "../node-health.ts";
import { type ConfiguredNode, hasJoined, mayHaveJoined, type ObservedApi } from "../observe.ts";
import { orUnknown, RolloutError, waitFor } from "../wait.ts";

/** A node as it was when its task was planned. */
export interface Target {
  readonly node: NodeSpec;
  /** The node's observed state. */
  readonly found: ConfiguredNode;
  readonly api: ObservedApi["state"];
  /** Whether an earlier change to the node had not passed verification. */
  readonly wasUnverified: boolean;
  /** Its extension services are verified after its config change, not after its upgrade. */
  readonly isConfiguredAfterUpgrade?: boolean;
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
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
 * Runs `act` behind the gates, with the node annotated as unverified. `act` ends with `verifyNode`,
 * which removes the annotation. Before a node has joined a cluster, neither applies.
 */
export async function changeNode(
  context: Context,
  target: Target,
  request: ChangeRequest,
  act: (confirm: Confirm) => Promise<void>,
): Promise<void> {
  if (!mayHaveJoined(target.found)) return act(() => assertNotJoined(context, target));

  const { node, peers, runId } = target;
  const state: ChangeState = { isRecorded: false, hasBegun: false };
  const isOffline = target.api !== "ready";
  // Live changes, outage repairs and changes for which the user skips the lease must work without
  // the Kubernetes API.
  const needsNoApi =
    ["live", "outage"].includes(request.disruption) ||
    context.overrides.skipGates.includes("lease");
  if (isOffline && !needsNoApi) {
    await withApi(context, listNodes);
    throw apiIsBack();
  }

  const assertUnchanged = async () => {
    const mayBeBack = isOffline && !state.hasBegun;
    if (mayBeBack && (await orUnknown(anyApiServer(context).then(listNodes)))) throw apiIsBack();
    await assertStillPlanned(context, target, request, state);
  };
  const run = async (confirm: Confirm) => {
    if (!isOffline) await recordPendingChange(context, target, request, state);
    await act(async () => {
      await confirm();
      state.hasBegun = true;
    });
  };

  const cleanUp = (error: unknown) => cleanUpAfter(context, node, state, error);
  await withGates(context, { ...request, node, peers, runId, assertUnchanged, cleanUp }, run);
}

/** A plan made without the API saw no annotations: neither drift nor an unverified change. */
const apiIsBack = () =>
  new StalePlanError("The Kubernetes API is available again. Run this again.");

/**
 * Checks that the node has still not joined the cluster. It can join at any time, for example
 * during an image pull, and from then on the safety gates apply.
 */
async function assertNotJoined(context: Context, { node }: Target): Promise<void> {
  if (await waitFor(context, nameOf(node), () => hasJoined(context, node)))
    throw new StalePlanError(`${nameOf(node)} has joined the cluster. Run this again.`);
}

interface ChangeState {
  /** Whether this run has annotated the Node with the pending change. */
  isRecorded: boolean;
  /** Whether a disruptive request may have been sent. */
  hasBegun: boolean;
  /** What an earlier run left unverified. */
  inherited?: PendingChange;
}

async function assertStillPlanned(
  context: Context,
  { node, found }: Target,
  request: ChangeRequest,
  state: ChangeState,
) {
  const { talos } = context;
  const [{ active }, bootId, [machine]] = await Promise.all([
    talos.configs(node.address),
    talos.bootId(node.address),
    talos.machineStatuses([node.address]),
  ]);
  const expected = state.hasBegun ? [found.active, ...request.configs] : [found.active];
  const isSame =
    bootId === found.details?.bootId &&
    isUp(machine?.stage) &&
    expected.some((config) => changesBetween(active, config).length === 0);
  if (!isSame)
    throw new StalePlanError(`${nameOf(node)} has changed since it was planned. Run this again.`);

  // Workers may be changed without the lease, so another run may have uncordoned this one.
  const object = state.isRecorded ? await getNode(await anyApiServer(context), node) : undefined;
  if (object && pendingChangeOf(object)?.operatorId !== context.operator.id) {
    throw new RolloutError(
      `Another run is working on ${nameOf(node)}. Run this again when it has finished.`,
    );
  }
}

async function recordPendingChange(
  context: Context,
  { node, found, runId }: Target,
  request: ChangeRequest,
  state: ChangeState,
) {
  const operatorId = context.operator.id;
  state.inherited = pendingChangeOf(await withApi(context, (api) => getNode(api, node)));
  const touched = request.configs.flatMap((config) => touchedEffects(found.active, config));

  await withApi(context, async (api) => {
    const object = await getNode(api, node);
    if (!object) return;
    const canList = request.reboots && !whyNotReady(object);
    const pending: PendingChange = {
      kind: request.disruption === "upgrade" ? "upgrade" : "config",
      operatorId,
      runId,
      effects: [...new Set([...(state.inherited?.effects ?? []), ...touched])],
      inventory:
        state.inherited?.inventory ??
        (canList ? await takeInventory(context, api, node, object) : undefined),
    };
    await annotate(api, object, {
      unverified: JSON.stringify(pending),
      configHashes: extendHashes(object, found.active, request.configs),
    });
    state.isRecorded = true;
  });
}

/** Adds the new configs' hashes, so that no config looks like drift if the run is killed. */
function extendHashes(
  object: KubernetesNode,
  active: string,
  configs: readonly string[],
): string | undefined {
  if (configs.length === 0) return undefined;
  const known = configHashesOf(object);
  const previous = known.length > 0 ? known : [hashProtectedSettings(active)];
  return [...new Set([...previous, ...configs.map(hashProtectedSettings)])].join();
}

/**
 * Updates the annotations after a failure. An unchanged node is uncordoned. A changed one stays
 * unverified and loses its run ID, which also halts the workers that are updated in parallel.
 */
async function cleanUpAfter(context: Context, node: NodeRef, state: ChangeState, error: unknown) {
  await tryAnnotate(context, node, (object) => {
    const pending = pendingChangeOf(object);
    const isOurs = pending?.operatorId === context.operator.id;
    if (state.isRecorded && !isOurs) return {};
    if (state.hasBegun && !(error instanceof NotAppliedError)) {
      return isOurs ? { unverified: JSON.stringify({ ...pending, runId: undefined }) } : {};
    }
    return restoreEarlierChange(context, object, isOurs ? state.inherited : pending);
  });
}

function restoreEarlierChange(
  { operator }: Context,
  object: KubernetesNode,
  earlier: PendingChange | undefined,
): AnnotationUpdate {
  if (!earlier) return { unverified: null, cordoned: null };
  const isOurs = pendingChangeOf(object)?.operatorId === operator.id;
  // The run that began the earlier change may still be relying on the cordon.
  const isAbandoned = !earlier.runId || operator.hasExited(earlier.operatorId);
  return {
    unverified: JSON.stringify(earlier),
    cordoned: isOurs && isAbandoned && !hasRebooted(object) ? null : undefined,
  };
}

/** Annotates a Node, ignoring API failures. Use it only for updates that the next run repeats. */
export async function tryAnnotate(
  context: Context,
  node: NodeRef,
  update: (object: KubernetesNode) => AnnotationUpdate,
) {
  const send = async () => {
    const api = await anyApiServer(context);
    const object = await getNode(api, node);
    if (!object) return;
    const values = update(object);
    await annotate(api, object, values);
    if (values.cordoned === null) reportUncordoned(context, node.hostname, object);
  };
  await orUnknown(send());
}
