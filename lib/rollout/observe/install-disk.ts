/** Reads where Talos would be installed on a machine, and what is there now. */

import type { Disk, DiskContent } from "../../clients/talos/api.ts";
import { type BootPlacement, placeForBoot } from "../../machine-config/disk-names.ts";
import {
  type DiskSelector,
  diskSelectorIn,
  selectDisks,
} from "../../machine-config/install-disk.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readAll } from "../../machine-config/read.ts";
import { needsSystemDisk } from "../../machine-config/volume-layout.ts";
import { oneLine } from "../../util/lines.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeSpec } from "../model/declared.ts";
import { orUnknown } from "../model/wait.ts";

/** A machine's disks, compared with its declaration. Disks are named by path, as in `/dev/sda`. */
export interface InstallDisks {
  readonly all: readonly Disk[];
  readonly volumes: readonly DiskContent[];
  /**
   * The disks that the config selects, in Talos's order. Undefined if its selector cannot be
   * evaluated.
   */
  readonly selected: readonly string[] | undefined;
  /** The disks that `installDisk` selects. They differ from `selected` if a patch overrides it. */
  readonly declared: readonly string[] | undefined;
  /** The disk that has Talos already. Talos then installs nothing, whatever the config says. */
  readonly talosOn: string | undefined;
  /** Whether the config may bring more disks, with a RAID array or a disk's driver. */
  readonly mayGetMore?: boolean;
  /** What the first boot does with the config's volumes. */
  readonly placements: readonly BootPlacement[];
}

/**
 * Reads a machine's disks. Undefined if the config has no install section.
 *
 * @param installDisk - The value in `NodeSpec`, where a legacy selector is a JSON string.
 * @param state - `configured` if the machine has a config, and has not managed to install Talos.
 * @throws {ClientError} If a request fails.
 */
export async function readInstallDisks(
  { talos }: ReadContext,
  address: string,
  machineConfig: string,
  installDisk: string,
  state: "configured" | "maintenance" = "maintenance",
): Promise<InstallDisks | undefined> {
  const selector = diskSelectorIn(machineConfig);
  if (!selector) return undefined;
  // This request fails until Talos has discovered the disks, so it precedes their listing.
  const existing = state === "maintenance" ? await talos.existingInstallation(address) : undefined;
  const [all, volumes] = await Promise.all([
    talos.blockDevices(address, state),
    talos.diskContents(address, state),
  ]);

  const select = async (by: DiskSelector) =>
    (await selectDisks(by, all))?.map(({ dev_path }) => dev_path);
  const [selected, declared] = [await select(selector), await select(selectorOf(installDisk))];
  const talosOn = existing && `/dev/${existing.disk}`;
  const systemDisk = talosOn ?? selected?.[0];
  const contents = systemDisk && !talosOn ? afterInstallation(volumes, systemDisk) : volumes;
  const storage = { disks: all, contents, statuses: {} };
  // Talos finds its system disk even if phoebe cannot, and the check of `installDisk` says so.
  const placements = (await placeForBoot(machineConfig, storage, systemDisk)).filter(
    ({ volume }) => systemDisk || !needsSystemDisk(volume),
  );
  const documents = documentsIn(machineConfig);
  const mayGetMore =
    [...readAll(documents, "virtualDisks"), ...readAll(documents, "kernelModules")].length > 0;
  return { all, volumes, selected, declared, talosOn, mayGetMore, placements };
}

/** The least that the boot partitions and META take, in Talos 1.12 and later. */
const bootBytes = 2 * 2 ** 30;

/** Replaces the contents of a disk with what Talos's installer writes. */
const afterInstallation = (contents: readonly DiskContent[], disk: string): DiskContent[] => [
  ...contents.filter(({ device, parent }) => (parent || device) !== disk),
  { device: disk, format: "gpt" },
  { device: `${disk}1`, parent: disk, format: "vfat", offset: 0, bytes: bootBytes },
];

/** Describes a disk, as in `/dev/sda (500 GB, Samsung SSD 870)`. */
export function describeDevice({ dev_path, pretty_size, model }: Disk): string {
  const details = [pretty_size, model].filter(Boolean).join(", ");
  return oneLine(details ? `${dev_path} (${details})` : dev_path);
}

/** The path of the disk that Talos will run from, if known. It installs on the first selected. */
export const systemDiskOf = (disks: InstallDisks | undefined) =>
  disks?.talosOn ?? disks?.selected?.[0];

/** Describes the disk that Talos will be on. Returns `installDisk` if that disk is not known. */
export function describeInstallDisk(installDisk: string, disks: InstallDisks | undefined): string {
  const disk = disks?.all.find(({ dev_path }) => dev_path === systemDiskOf(disks));
  return disk ? describeDevice(disk) : installDisk;
}

const selectorOf = (installDisk: string): DiskSelector =>
  installDisk.startsWith("{") ? JSON.parse(installDisk) : installDisk;

/** Returns the path of a running node's system disk, if `installDisk` certainly excludes it. */
export async function findUndeclaredSystemDisk(
  { talos }: ReadContext,
  { address, installDisk }: NodeSpec,
): Promise<string | undefined> {
  const disk = await orUnknown(talos.systemDisk(address));
  const selected = disk && (await selectDisks(selectorOf(installDisk), [disk]));
  return selected?.length === 0 ? disk?.dev_path : undefined;
}
