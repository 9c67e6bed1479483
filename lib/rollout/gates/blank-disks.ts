/**
 * Reads the disks that look blank, before Talos formats one for a volume. A disk with raw data has
 * no signature, so only its bytes tell. That takes a container on the node, which no plan starts.
 */

import type { Disk } from "../../clients/talos/api.ts";
import { editsVolumes } from "../../machine-config/volume-layout.ts";
import type { Placement } from "../../machine-config/volume-placement.ts";
import { RetryableError } from "../../util/errors.ts";
import { configsOf, disruptedBy, type NodeChange } from "../model/change.ts";
import type { Context } from "../model/context.ts";
import type { NodeRef, NodeSpec } from "../model/declared.ts";
import { prevents, refusedStopOf } from "../model/finding.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { busyBoxImage } from "../model/test-image.ts";
import { attempt, sleep } from "../model/wait.ts";
import { blankLookingDisksOf, diskIdOf, lossOfWholeDisk } from "../observe/data/install.ts";
import type { DataLoss } from "../observe/data/loss.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import { StopError } from "../stop/error.ts";
import { repair } from "../stop/remedy.ts";
import { type Stop, withRemedies } from "../stop/stop.ts";
import { checkUnsignedData } from "../validation/install-data.ts";
import { creatablePlacementsOn, createdAtBoot } from "../validation/volumes.ts";

/** The pauses before the further attempts at a disk, because a registry fails now and then. */
const retrySeconds = [5, 15];

/**
 * Checks each disk that a change may make Talos format, unless the node's `eraseData` lists it.
 *
 * @throws {StopError} If such a disk holds data, or cannot be read.
 */
export async function assertDisksBlank(
  context: Context,
  { node, observedNode }: { readonly node: NodeSpec; readonly observedNode: ConfiguredNode },
  change: NodeChange,
): Promise<void> {
  const { active } = observedNode;
  const isEdit = configsOf(change).some((config) => editsVolumes(active, config));
  if (!isEdit && disruptedBy(change) !== "reboot") return;
  const placements = isEdit
    ? creatablePlacementsOn(node, observedNode)
    : createdAtBoot(observedNode);
  const stop = await findStopForUnsignedData(context, node, active, placements);
  if (stop) throw new StopError(stop);
}

/**
 * Reads the disks that look blank and that Talos may format for these volumes, unless the node's
 * `eraseData` lists them. Returns a stop if such a disk holds data, or cannot be read.
 */
export async function findStopForUnsignedData(
  context: Context,
  node: NodeSpec,
  active: string,
  placements: readonly Placement[],
): Promise<Stop | undefined> {
  const losses = await findUnsignedData(context, node, active, placements, node.eraseData);
  const refusals = checkUnsignedData(node, losses).filter(prevents);
  if (refusals.length === 0) return undefined;
  const remedies = losses.some(({ isUnread }) => isUnread) ? [letNodePull] : [];
  return withRemedies(refusedStopOf(node, refusals), remedies);
}

const letNodePull = repair(
  `To have the disk read, let the node pull ${busyBoxImage}. If your edit fixes that, apply it ` +
    "first, without the volume.",
);

type UnsignedData = DataLoss & { readonly isUnread: boolean };

/**
 * Lists the disks of these volumes that look blank, but hold data or cannot be read.
 *
 * @param config - The node's config, whose secrets a registry's error may quote.
 * @param skipped - The IDs of the disks that need not be read.
 */
export async function findUnsignedData(
  context: Context,
  node: NodeRef,
  config: string,
  placements: readonly Placement[],
  skipped: readonly string[] = [],
): Promise<UnsignedData[]> {
  const losses: UnsignedData[] = [];
  for (const disk of blankLookingDisksOf(placements)) {
    if (skipped.includes(diskIdOf(disk))) continue;
    const isBlank = await readDisk(context, node, disk);
    if (isBlank === true) continue;
    const content =
      isBlank === false
        ? "data without a signature"
        : `cannot be read: ${hideQuotedValues(isBlank.message, [config])}`;
    losses.push({ ...lossOfWholeDisk(node.hostname, disk, content), isUnread: isBlank !== false });
  }
  return losses;
}

/** Returns whether a disk is blank, or else why it cannot be read. */
async function readDisk(context: Context, { hostname, address }: NodeRef, { dev_path }: Disk) {
  context.log(`reading the first bytes of ${dev_path} on ${hostname}`);
  const read = () => attempt(context.talos.beginsWithZeros(address, dev_path, busyBoxImage));
  let result = await read();
  for (const seconds of retrySeconds) {
    if (!(result instanceof RetryableError)) break;
    await sleep(context, seconds);
    result = await read();
  }
  return result;
}
