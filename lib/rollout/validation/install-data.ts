/** Decides whether an installation may erase the data on its disk. */
import { docLink } from "../../util/paths.ts";
import type { NodeSpec } from "../model/declared.ts";
import { findInstallLosses } from "../observe/data/install.ts";
import { type DataLoss, detailsOf } from "../observe/data/loss.ts";
import type { InstallDisks } from "../observe/install-disk.ts";

const list = (losses: readonly DataLoss[]) =>
  losses.map((loss) => `${loss.name}${detailsOf(loss)}`).join(", ");

/**
 * Reports the partitions that reinstalling a known node would erase, unless its entry names them.
 * When a system disk has failed, a data disk can get its device name.
 */
export function findUnnamedPartitions(
  { hostname, eraseData = [] }: NodeSpec,
  disks: InstallDisks | undefined,
  installedGeneration: number,
): string[] {
  const losses = findInstallLosses(hostname, disks);
  const unnamed = losses.filter(({ name }) => !eraseData.includes(name));
  if (installedGeneration === 0 || unnamed.length === 0) return [];
  return [
    `its install disk has data: ${list(unnamed)}. Check installDisk, because disks can change ` +
      `their names. To erase the data, set eraseData: ` +
      `${JSON.stringify(losses.map(({ name }) => name))} in its entry. ` +
      `See ${docLink("guides/add-or-replace-a-node.md#replace-a-node")}`,
  ];
}

/** Returns the names of the data that an installation erases, and a warning that lists it. */
export function describeErasedData({ hostname }: NodeSpec, disks: InstallDisks | undefined) {
  const losses = findInstallLosses(hostname, disks);
  if (losses.length === 0) return {};
  return {
    erases: losses.map(({ name }) => name),
    warning: `the installation erases ${list(losses)}`,
  };
}
