/** Installs the control plane nodes that a restore finds in maintenance mode. */

import { hasVolume, wantedVolumesIn } from "../../machine-config/volume-layout.ts";
import { assertInstalled, installNode } from "../../rollout/actions/install.ts";
import { addLaterVolumes } from "../../rollout/actions/later-volumes.ts";
import type { Context } from "../../rollout/model/context.ts";
import { type NodeSpec, nameOf } from "../../rollout/model/declared.ts";
import { warn } from "../../rollout/model/events.ts";
import { waitFor } from "../../rollout/model/wait.ts";
import { readInstallDisks } from "../../rollout/observe/install-disk.ts";
import { laterVolumesOf } from "../../rollout/plan/volumes.ts";
import { StopError } from "../../rollout/stop/error.ts";
import { refreshCommandLine } from "../../util/command-line.ts";
import { namesOn, readFromAllNodes } from "../wipe.ts";

/** Returns a context that attributes events to a node, without marking the node as finished. */
export const reportingFor = (context: Context, { hostname }: NodeSpec): Context => ({
  ...context,
  report: (event) => context.report({ hostname, ...event }),
});

/**
 * Installs machines with their declared configs, and waits until they run.
 *
 * @param blank - Each node, and where its machine has answered.
 * @param eraseData - The values of `--erase-data`.
 */
export async function installMembers(
  context: Context,
  blank: readonly { readonly node: NodeSpec; readonly address: string }[],
  eraseData: readonly string[],
): Promise<void> {
  const installed: { node: NodeSpec; laterVolumes?: readonly string[] }[] = [];
  for (const { node: declared, address } of blank) {
    const erases = namesOn(declared, eraseData);
    const node = { ...declared, eraseData: [...(declared.eraseData ?? []), ...erases] };
    const disks = await waitFor(context, `the disks of ${nameOf(node)}`, () =>
      readInstallDisks(context, address, node.machineConfig, node.installDisk),
    );
    const later = laterVolumesOf(node, disks);
    await installNode(reportingFor(context, node), node, node.machineConfig, {
      type: "install",
      disk: node.installDisk,
      reinstall: false,
      erases,
      maintenanceAddress: address,
      ...later,
    });
    installed.push({ node, ...later });
  }
  const nodes = installed.map(({ node }) => node);
  await readFromAllNodes(context, nodes, (node) => assertInstalled(context, node));
  for (const { node, laterVolumes } of installed)
    if (laterVolumes) await addVolumesOrWarn(reportingFor(context, node), node, laterVolumes);
}

/** The other members are already wiped, so a refused data disk must not hold up the restore. */
async function addVolumesOrWarn(context: Context, node: NodeSpec, ids: readonly string[]) {
  let facts: readonly string[] = [];
  try {
    if (await addLaterVolumes(context, node, node.machineConfig, ids)) return;
  } catch (error) {
    if (!(error instanceof StopError)) throw error;
    facts = error.stop.facts ?? [];
  }
  warnOfVolumes(context, node, ids, facts.length > 0 ? ` (${facts.join("; ")})` : "");
}

/** Warns of the volumes that a configured member lacks, as after a restore that was interrupted. */
export function warnOfMissingVolumes(context: Context, node: NodeSpec, active: string): void {
  const missing = wantedVolumesIn(node.machineConfig).filter((each) => !hasVolume(active, each));
  const ids = missing.map(({ id }) => id);
  if (ids.length > 0) warnOfVolumes(context, node, ids);
}

function warnOfVolumes(context: Context, node: NodeSpec, ids: readonly string[], reason = "") {
  warn(context, {
    text:
      `${node.hostname} runs without ${ids.join(", ")}${reason}. After the restore, run ` +
      refreshCommandLine(),
  });
}
