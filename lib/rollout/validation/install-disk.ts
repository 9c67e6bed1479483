/** Checks that Talos will end up on a new node's declared disk. */

import type { Disk, MachineFacts } from "../../clients/talos/api.ts";
import { overlayIn } from "../../machine-config/image-traits.ts";
import { isBootImage } from "../../machine-config/install-disk.ts";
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
 */
export function checkInstallDisk(
  node: NodeSpec,
  address: string,
  { disks, facts }: { readonly disks?: InstallDisks; readonly facts?: MachineFacts },
): Finding[] {
  if (!disks) return [];
  if (disks.talosOn) {
    const unfinished = refuseUnfinished(address, disks.talosOn, disks, facts);
    return [...unfinished, ...checkExisting(node, address, disks.talosOn, disks)];
  }

  const { installDisk } = node;
  // The whole config selects `selected`, and `installDisk` alone selects `declared`.
  const { all, selected, declared } = disks;
  if (!selected)
    return [warning(`phoebe cannot tell which disk its config selects. It has ${list(all)}`)];
  const [first, ...others] = selected;
  if (!first) {
    const message = `its config selects no disk (installDisk is ${installDisk}). It has ${list(all)}`;
    return [refusalIf("install-disk", !disks.mayGetMore, message)];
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
 * Refuses a disk on which the installer may not have finished. Talos would take that disk as
 * installed, and run from the medium. The installer writes META last, so a blank META is the sign.
 * META is also blank in the disk images for arm64 and SecureBoot, which a board always boots from.
 *
 * @see `handleMeta` in Talos's cmd/installer/pkg/install, and `buildImage` in pkg/imager
 */
function refuseUnfinished(
  address: string,
  talosOn: string,
  { volumes }: InstallDisks,
  facts: MachineFacts | undefined,
): Finding[] {
  const partitions = volumes.filter(({ parent }) => parent === talosOn);
  const isUnused = partitions.every(({ label = "" }) => installerPartitions.includes(label));
  const hasBlankMeta = partitions.some(({ label, format }) => label === "META" && !format);
  if (!isUnused || !hasBlankMeta) return [];
  const isBoard = Boolean(facts?.schematic && overlayIn(facts.schematic));
  if (isBoard && !volumes.some(isBootImage)) return [];
  const wipe = wipeCommand(address, talosOn.slice("/dev/".length));
  return [
    refusal(
      "unfinished-install",
      `the installation of Talos on ${talosOn} looks unfinished. Talos would not repeat it, and ` +
        "the machine could not boot from that disk",
      command(
        `If the machine has booted from an ISO or the network, erase the disk (${wipe}), and ` +
          "boot it that way again. Only if it has booted from a disk image, use the override.",
      ),
    ),
  ];
}

const isWritable = ({ readonly, cdrom }: Disk) => !readonly && !cdrom;

const list = (disks: readonly Disk[]) =>
  disks.filter(isWritable).map(describeDevice).join(", ") || "no writable disk";
