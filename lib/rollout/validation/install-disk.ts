/** Checks that Talos will end up on a new node's declared disk. */

import type { Disk } from "../../clients/talos/api.ts";
import { isBootImage } from "../../machine-config/install-disk.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readAll } from "../../machine-config/read.ts";
import { shellWord } from "../../util/command-line.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, refusalIf, warning } from "../model/finding.ts";
import { describeDevice, type InstallDisks } from "../observe/install-disk.ts";
import { command, edit } from "../stop/remedy.ts";

/** The command that empties a disk, such as `sda`, of a machine in maintenance mode. */
export const wipeCommand = (address: string, disk: string) =>
  `talosctl -n ${address} wipe disk ${shellWord(disk)} --insecure --skip-volume-check`;

/**
 * Compares the disk that Talos would use with `installDisk`.
 *
 * @param address - Where the machine answers in maintenance mode.
 * @param disks - Undefined if they were not read, as in a preview without access to the cluster.
 */
export function checkInstallDisk(
  node: NodeSpec,
  address: string,
  disks: InstallDisks | undefined,
): Finding[] {
  if (!disks) return [];
  if (disks.talosOn)
    return [
      ...checkExisting(node, address, disks.talosOn, disks),
      ...warnOfUnfinished(node, address, disks.talosOn, disks),
    ];

  const { installDisk } = node;
  // The whole config selects `selected`, and `installDisk` alone selects `declared`.
  const { all, selected, declared } = disks;
  if (!selected)
    return [warning(`phoebe cannot tell which disk its config selects. It has ${list(all)}`)];
  const [first, ...others] = selected;
  if (!first) {
    const message = `its config selects no disk (installDisk is ${installDisk}). It has ${list(all)}`;
    return [refusalIf("install-disk", !mayAddDisks(node), message)];
  }

  if (declared && !declared.includes(first)) {
    const message = `a patch overrides installDisk (${installDisk}), and would erase ${first}`;
    const fix = edit("Remove the disk from the patch, or set both to the same disk.");
    return [refusal("install-disk", message, fix)];
  }
  if (!all.filter(isWritable).some(({ dev_path }) => dev_path === first)) {
    const message = `installDisk selects ${first}, which is read-only. It has ${list(all)}`;
    return [refusal("install-disk", message)];
  }
  if (disks.volumes.some((each) => (each.parent ?? each.device) === first && isBootImage(each)))
    return [refuseBootMedium(address, first, all)];
  if (others.length === 0) return [];
  return [warning(`installDisk matches ${selected.join(", ")}. Talos erases the first, ${first}`)];
}

function refuseBootMedium(address: string, disk: string, all: readonly Disk[]): Finding {
  const others = list(all.filter(({ dev_path }) => dev_path !== disk));
  const wipe = wipeCommand(address, disk.slice("/dev/".length));
  return refusal(
    "boot-medium",
    `installDisk selects ${disk}, which holds an ISO image, so the machine has probably booted ` +
      `from it. Besides that disk, it has ${others}`,
    edit("Set installDisk to another disk."),
    command(`If Talos does belong on ${disk}, erase it first (${wipe}).`),
  );
}

/** Checks a machine that has Talos on the disk `talosOn`. Talos then installs nothing. */
function checkExisting(
  { installDisk }: NodeSpec,
  address: string,
  talosOn: string,
  { declared }: InstallDisks,
): Finding[] {
  if (declared?.includes(talosOn)) return [];
  const fact = `Talos is already on ${talosOn}, and would stay there`;
  if (!declared) return [warning(fact, edit("Check that installDisk means that disk."))];
  const wipe = wipeCommand(address, talosOn.slice("/dev/".length));
  return [
    refusal(
      "existing-talos",
      `${fact}, although installDisk is ${installDisk}`,
      edit(`To keep that installation, set installDisk: ${talosOn}.`),
      command(
        `Otherwise remove that disk, or erase it (${wipe}), and boot the machine from an ISO ` +
          "image, the network or the declared disk.",
      ),
    ),
  ];
}

/** The partitions that the installer creates. Talos adds all others when it runs. */
const installerPartitions = ["EFI", "BIOS", "BOOT", "META"];

/**
 * Warns if the installer may not have finished on the disk of a node that is installed again. Talos
 * would take that disk as installed, and run from the medium. The installer writes META last, but
 * that is no proof: META is also blank on a disk that was written from a disk image.
 */
function warnOfUnfinished(
  { generation }: NodeSpec,
  address: string,
  talosOn: string,
  { volumes }: InstallDisks,
): Finding[] {
  const partitions = volumes.filter(({ parent }) => parent === talosOn);
  const isUnused = partitions.every(({ label = "" }) => installerPartitions.includes(label));
  const hasBlankMeta = partitions.some(({ label, format }) => label === "META" && !format);
  if (generation === 1 || !isUnused || !hasBlankMeta) return [];
  const wipe = wipeCommand(address, talosOn.slice("/dev/".length));
  return [
    warning(
      `the installation of Talos on ${talosOn} looks unfinished. Talos would not repeat it, and ` +
        "the machine could not boot from that disk",
      command(
        "Unless the machine boots from a disk image, as in a cloud or from an SD card, erase the " +
          `disk first (${wipe}), and boot from the ISO again.`,
      ),
    ),
  ];
}

/** Whether a machine may get more disks with its config, from a RAID array or a disk's driver. */
function mayAddDisks({ machineConfig }: NodeSpec): boolean {
  const documents = documentsIn(machineConfig);
  return [...readAll(documents, "virtualDisks"), ...readAll(documents, "kernelModules")].length > 0;
}

const isWritable = ({ readonly, cdrom }: Disk) => !readonly && !cdrom;

const list = (disks: readonly Disk[]) =>
  disks.filter(isWritable).map(describeDevice).join(", ") || "no writable disk";
