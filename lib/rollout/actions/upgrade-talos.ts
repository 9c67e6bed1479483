/** Brings a running node to the declared Talos version and schematic. */

import { isOlder } from "../../util/versions.ts";
import { StalePlanError } from "../gates/gates.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, type NodeSpec, nameOf } from "../model/declared.ts";
import { pendingChangeOf, recordImage } from "../model/node-state.ts";
import { RolloutError, runbook, waitFor } from "../model/wait.ts";
import type { KnownFault } from "../observe/baseline.ts";
import { assertMembersDeclared, readMembership } from "../observe/etcd.ts";
import { mayHaveJoined, runsOtherImage } from "../observe/observe.ts";
import { selectDisruption, selectRebootVerification } from "../health/verification.ts";
import { toleranceOf } from "../health/regressions.ts";
import {
  beforeChangeOf,
  type ChangeTarget,
  changeNode,
  takenOverError,
  tryTransition,
} from "./change.ts";
import { type Installation, installAndReboot } from "./install-upgrade.ts";
import { pullInstaller } from "./pull-images.ts";
import { readSystemState, verifyNode, waitForReboot } from "./verify.ts";

/**
 * Passes the gates, installs, reboots and verifies the node.
 *
 * @throws {RolloutError} If any of these fails, or the node boots its previous Talos image.
 */
export async function upgradeTalos(context: Context, target: ChangeTarget): Promise<void> {
  const { node, observedNode } = target;
  if (isControlPlane(node) && mayHaveJoined(observedNode)) {
    const membership = await waitFor(
      context,
      "etcd's members",
      () => readMembership(context, node),
      { helpTopic: "etcd" },
    );
    assertMembersDeclared(context, membership);
  }
  // Before the drain, so that a registry failure evicts no pods.
  const isPulled =
    target.pulls?.onFailure === "stop" &&
    target.pulls.images.some(({ reference }) => reference === node.installerImage);
  if (!isPulled) await pullInstaller(context, node);

  const isDowngrade = isOlder(node.talosVersion, observedNode.talosVersion);
  const request = {
    // If an upgrade has taken the API down, going back is the repair, and cannot wait for the API.
    disruption: isDowngrade
      ? selectDisruption("upgrade", beforeChangeOf(target))
      : ("upgrade" as const),
    reboots: true,
    newVersion: `talos-${node.talosVersion}`,
    configs: [], // An upgrade applies no machine config.
  };
  await changeNode(context, target, request, async (recheckSafety, earlier) => {
    const installation = await installAndReboot(context, target, recheckSafety);
    if (installation.outcome === "refused")
      return { message: `${notInstalled(node, installation.cause)} It keeps running as before.` };
    await verifyUpgrade(context, target, installation, earlier);
    return undefined;
  });
}

const notInstalled = (node: NodeSpec, cause: string) =>
  `${nameOf(node)} did not install ${node.installerImage}: ${cause}.`;

async function verifyUpgrade(
  context: Context,
  target: ChangeTarget,
  installation: Installation,
  earlier: readonly KnownFault[],
): Promise<void> {
  const { node, observedNode, configAfterUpgrade } = target;
  await waitForReboot(context, node, observedNode.details?.bootId, {
    // Servers spend minutes in their firmware.
    timeoutSeconds: 3 * context.cluster.nodeTimeoutSeconds,
    hint: node.kexec ? undefined : "If it hangs in its firmware, set reboot: kexec in its entry.",
  });
  const system = await readSystemState(context, node);

  const next = configAfterUpgrade ? "config-change" : "nothing";
  const verification = selectRebootVerification(beforeChangeOf(target), next);
  // A node that booted its previous image is verified too, so that it is uncordoned.
  if (verification !== "image-only") {
    const awaitsConfig = verification === "full-except-extensions";
    const tolerates = toleranceOf(earlier, { ...context.overrides, awaitsConfig });
    await verifyNode(context, node, {
      config: observedNode.active,
      tolerates,
      assertMayUncordon: (kubeNode) => {
        // Workers may need no lease, so another run may be about to reboot this one again.
        const { operatorId = context.thisProcess.id, runId } = pendingChangeOf(kubeNode) ?? {};
        if (target.api === "ready" && runId && operatorId !== context.thisProcess.id)
          throw takenOverError(node);
      },
    });
  }
  if (!runsOtherImage(node, system)) {
    if (mayHaveJoined(observedNode)) await tryTransition(context, node, recordImage(node));
    return;
  }
  if (installation.outcome === "inherited")
    throw new StalePlanError(`An earlier run did not finish installing on ${nameOf(node)}.`);
  if (installation.outcome === "unanswered")
    throw new RolloutError(
      `${notInstalled(node, installation.cause)} It has rebooted into its previous system. Run ` +
        "pulumi up again.",
    );
  throw new RolloutError(
    `${nameOf(node)} came back with its previous system: Talos ${system.talosVersion}, ` +
      `schematic ${system.schematicId.slice(0, 12)}. Either the new one did not boot, or Talos ` +
      "reverted the installation because the shutdown failed, for example at a busy volume. See " +
      `${runbook.unhealthy}.`,
  );
}
