/** Reboots nodes one at a time, without changing their configs. */

import { RetryableError, UserError } from "../../clients/errors.ts";
import { roleIn } from "../../config/machine-config.ts";
import { isUnverified } from "../annotations.ts";
import type { Context } from "../context.ts";
import { isControlPlane, type NodeSpec, nameOf } from "../declared.ts";
import { findNode, listNodes, whyNotReady, withApi } from "../kubernetes.ts";
import { assertVerifiable } from "../node-health.ts";
import { mayHaveJoined, nodeObjectOf, observe } from "../observe.ts";
import { foreignRefusal } from "../plan-node.ts";
import { describeWrongMachine } from "../plan-node-checks.ts";
import { trackNode } from "../progress/events.ts";
import { assertNonePaused } from "../recovery/machines.ts";
import { RolloutError, waitFor, waitUpTo } from "../wait.ts";
import { changeNode, type Target } from "./change.ts";
import { persistActiveConfig, sendReboot } from "./send-config.ts";
import { resumeVerification, verifyNode, waitForReboot } from "./verify.ts";

/**
 * The named nodes, or all that are not paused, control plane first.
 *
 * @throws {UserError} If a named node is not declared, or is paused.
 */
export function selectNodes(nodes: readonly NodeSpec[], hostnames: readonly string[]): NodeSpec[] {
  const declared = nodes.map(({ hostname }) => hostname);
  const unknown = hostnames.filter((hostname) => !declared.includes(hostname));
  if (unknown.length > 0)
    throw new UserError(
      `Unknown node ${unknown.join(", ")}. The nodes are ${declared.join(", ")}.`,
    );

  const selected = nodes.filter(({ hostname, paused }) =>
    hostnames.length > 0 ? hostnames.includes(hostname) : !paused,
  );
  assertNonePaused(selected);
  return selected.sort((a, b) => Number(isControlPlane(b)) - Number(isControlPlane(a)));
}

/**
 * Reboots the selected nodes through the gates, and stops at the first that fails verification.
 *
 * @param declared - All declared nodes.
 */
export async function rebootNodes(
  context: Context,
  declared: readonly NodeSpec[],
  selected: readonly NodeSpec[],
): Promise<void> {
  const peers = declared.filter(({ paused }) => !paused);
  // The user skips the lease to reboot a node while the API is down.
  const unhealthy = context.overrides.skipGates.includes("lease")
    ? []
    : await releaseRecoveredNodes(context, peers);

  // Unhealthy nodes go first: a reboot may fix them, and they would halt the other reboots.
  const first = selected.filter((node) => unhealthy.includes(node));
  for (const node of new Set([...first, ...selected])) {
    await trackNode(context, node.hostname, (tracked) =>
      rebootNode(tracked, node, { peers, disruption: "reboot" }),
    );
  }
}

/** Verifies what an interrupted run left cordoned. Returns the nodes that are still unhealthy. */
async function releaseRecoveredNodes(context: Context, nodes: readonly NodeSpec[]) {
  const objects = await withApi(context, listNodes);
  const unhealthy: NodeSpec[] = [];
  for (const node of nodes) {
    const object = findNode(objects, node);
    if (!isUnverified(object)) {
      if (object && whyNotReady(object)) unhealthy.push(node);
      continue;
    }
    const seconds = context.cluster.nodeTimeoutSeconds / 2;
    const check = () => assertVerifiable(context, node);
    if (await waitUpTo(context, seconds, `${nameOf(node)} to be healthy`, check))
      await trackNode(
        context,
        node.hostname,
        (tracked) => resumeVerification(tracked, node),
        "repair",
      );
    else unhealthy.push(node);
  }
  return unhealthy;
}

interface RebootOptions extends Pick<Target, "peers"> {
  readonly disruption: "reboot" | "resync";
}

/** Reboots one node into its active config, and verifies it. A staged config is discarded. */
export async function rebootNode(
  context: Context,
  node: NodeSpec,
  { peers, disruption }: RebootOptions,
): Promise<void> {
  const target = await waitFor(context, nameOf(node), () => readTarget(context, node, peers), {
    hint: "To go on without it, set paused: true in its entry.",
  });
  const { found } = target;
  const bootId = found.details?.bootId;

  await changeNode(context, target, { disruption, reboots: true, configs: [] }, async (confirm) => {
    await persistActiveConfig(context, node);
    await sendReboot(context, node, bootId, confirm);
    await waitForReboot(context, node, bootId);
    await assertSameImage(context, target);
    if (mayHaveJoined(found)) await verifyNode(context, node, { config: found.active });
  });
  context.log(`${nameOf(node)} has rebooted`);
}

async function readTarget(context: Context, node: NodeSpec, peers: Target["peers"]) {
  const refuse = (reason: string) =>
    new RolloutError(`${nameOf(node)} was not rebooted: ${reason}.`);
  const observed = await observe(context, [{ ...node, inDetail: true }]);
  const found = observed.nodes.get(node.hostname);
  if (found?.state === "unreachable") throw new RetryableError(found.reason);
  if (found?.state === "foreign") throw refuse(foreignRefusal);
  if (found?.state !== "configured" || found.details?.installation)
    throw refuse("Talos is not installed. Run pulumi up");

  const hostname = found.details?.hostname ?? "";
  if (hostname !== node.hostname) throw refuse(describeWrongMachine(node.address, hostname));
  // The role decides which gates apply.
  if (roleIn(found.active) !== node.role) throw refuse("its role is not the declared one");

  const wasUnverified = isUnverified(nodeObjectOf(observed, node));
  return { node, found, api: observed.api.state, wasUnverified, peers, runId: undefined };
}

/** Fails if the reboot activated an image that an interrupted upgrade had installed. */
async function assertSameImage(context: Context, { node, found }: Target): Promise<void> {
  const [system] = await waitFor(context, nameOf(node), () =>
    context.talos.systemStates([node.address]),
  );
  if (system?.talosVersion === found.talosVersion && system.schematicId === found.schematicId)
    return;
  throw new RolloutError(
    `${nameOf(node)} came back with another image (Talos ${system?.talosVersion}). Run pulumi up.`,
  );
}
