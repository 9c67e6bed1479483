/** The requests of a Talos upgrade. change.ts has the sequence that they are a part of. */

import { assertMembersDeclared } from "../gates/etcd.ts";
import type { RecheckSafety } from "../gates/recheck.ts";
import type { NotApplied } from "../model/change.ts";
import type { Context } from "../model/context.ts";
import type { NodeSpec } from "../model/declared.ts";
import { isControlPlane, nameOf } from "../model/declared.ts";
import { recordImage } from "../model/node-state.ts";
import { waitFor } from "../model/wait.ts";
import { readMembership } from "../observe/etcd.ts";
import { runsOtherImage } from "../observe/observe.ts";
import { StalePlanError, StopError } from "../stop/error.ts";
import type { Stop } from "../stop/stop.ts";
import { readSystemState, waitForReboot } from "./await-reboot.ts";
import type { ChangeTarget } from "./change-target.ts";
import { type Installation, installAndReboot } from "./install-upgrade.ts";
import { tryTransition } from "./pending-change.ts";
import { pullInstaller } from "./pull-images.ts";

/** Checks that etcd has no undeclared member, and that the node has the installer's image. */
export async function prepareUpgrade(context: Context, target: ChangeTarget): Promise<void> {
  const { node, situation } = target;
  if (isControlPlane(node) && situation !== "not-joined") {
    const membership = await waitFor(
      context,
      "etcd's members",
      () => readMembership(context, node),
      { code: "etcd-unavailable" },
    );
    assertMembersDeclared(context, membership);
  }
  const isPulled = target.pulls?.images.some(
    ({ reference, onFailure }) => reference === node.installerImage && onFailure !== "warn",
  );
  if (!isPulled) await pullInstaller(context, node);
}

/** Installs the declared image, reboots the node, and waits until it is back. */
export async function installUpgrade(
  context: Context,
  target: ChangeTarget,
  recheckSafety: RecheckSafety,
): Promise<Installation | NotApplied> {
  const { node, observedNode } = target;
  const installation = await installAndReboot(context, target, recheckSafety);
  if (installation.outcome === "refused") return { stop: notInstalled(node, installation.cause) };
  await waitForReboot(context, node, observedNode.details?.bootId, "new image");
  return installation;
}

const notInstalled = (node: NodeSpec, cause: string): Stop => ({
  code: "not-installed",
  nodes: [node],
  about: node.talosVersion,
  facts: [cause],
});

/**
 * Checks that a node has booted the declared image, and records the image.
 *
 * @throws {StopError} If the node has booted its previous image.
 */
export async function assertUpgraded(
  context: Context,
  { node, situation }: ChangeTarget,
  installation: Installation,
): Promise<void> {
  const system = await readSystemState(context, node);
  if (!runsOtherImage(node, system)) {
    if (situation !== "not-joined") await tryTransition(context, node, recordImage(node));
    return;
  }
  if (installation.outcome === "installed-earlier")
    throw new StalePlanError(`An earlier run did not finish installing on ${nameOf(node)}`);
  if (installation.outcome === "unanswered")
    throw new StopError({ ...notInstalled(node, installation.cause), mayClear: true });
  throw new StopError({
    code: "previous-system",
    nodes: [node],
    about: `Talos ${system.talosVersion}, schematic ${system.schematicId.slice(0, 12)}`,
  });
}
