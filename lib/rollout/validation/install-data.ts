import type { NodeSpec } from "../model/declared.ts";
import type { Problem } from "../model/plan.ts";
import { findInstallLosses } from "../observe/data/install.ts";
import { type DataLoss, detailsOf } from "../observe/data/loss.ts";
import type { InstallDisks } from "../observe/install-disk.ts";
import { runbook } from "../stop/catalog.ts";
import type { NextStep } from "../stop/next-step.ts";

const list = (losses: readonly DataLoss[]) =>
  losses.map((loss) => `${loss.name}${detailsOf(loss)}`).join(", ");

/**
 * Reports the partitions that a reinstall would erase, and that the node's `eraseData` does not
 * list. After a system disk has failed, a data disk can get the system disk's device name.
 *
 * @param installedGeneration - Zero if the node was never installed. Nothing is reported then.
 */
export function findUnnamedPartitions(
  { hostname, eraseData = [] }: NodeSpec,
  disks: InstallDisks | undefined,
  installedGeneration: number,
): Problem[] {
  const losses = findInstallLosses(hostname, disks);
  const unnamed = losses.filter(({ name }) => !eraseData.includes(name));
  if (installedGeneration === 0 || unnamed.length === 0) return [];
  const instruction = `Check installDisk, because disks can change their names: see ${runbook.replace}.`;
  const steps: NextStep[] = [
    { action: "edit", instruction },
    { action: "erase-data", names: losses.map(({ name }) => name), in: "entry" },
  ];
  return [{ message: `its install disk has data: ${list(unnamed)}`, steps }];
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
