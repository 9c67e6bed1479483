/** What to advise when a node has failed its verification. */

import { grubEdit, grubGuide } from "../../machine-config/kernel-arguments.ts";
import { commandLine } from "../../util/command-line.ts";
import { docLink } from "../../util/paths.ts";
import { type Condition, isAboutLinks, isEssential } from "../model/conditions.ts";
import { runbook } from "../stop/catalog.ts";
import { edit, type Remedy, repair } from "../stop/remedy.ts";
import { adviseOnExtensions } from "./extension-advice.ts";
import { allowFaults } from "./faults.ts";
import { isAboutVolume, mayClearByItself } from "./verification.ts";

const keepNodeIp = () =>
  edit(
    "To keep the address, set both the kubelet's nodeIP.validSubnets and etcd's " +
      `advertisedSubnets to the nodes' subnet, and run ${commandLine("up")}. See ` +
      `${docLink("guides/networking.md#add-a-vlan")}.`,
  );

const repairVolume = edit(
  `Check the node's disks, and the volume's patch. See ${runbook.failedVolume}.`,
);

const selectByMac = () =>
  edit(
    "If the network card has another name now, select it by its MAC address in each node's " +
      `patch, and run ${commandLine("up")}. See ` +
      `${docLink("guides/networking.md#select-a-link-by-its-mac-address")}.`,
  );

const useSchematicArguments = () =>
  edit(
    `If the node boots with GRUB, ${grubEdit}. Run ${commandLine("up")} with the previous ` +
      `schematic and Talos version, and then with the new ones. See ${grubGuide}.`,
  );

/**
 * Returns the advice for these faults. No override is offered if any fault is essential.
 *
 * @param allow - The current entries of `PHOEBE_ALLOW`, which a suggested command repeats.
 */
export function adviseOnFaults(
  hostname: string,
  faults: readonly Condition[],
  allow: readonly string[],
): Remedy[] {
  const overrides = allowFaults(faults, allow);
  if (faults.length > 0 && faults.every(mayClearByItself))
    return [
      repair(
        "If a registry or a time server is down, run this again once it is back. If a device is only late, raise phoebe:nodeTimeout.",
      ),
      ...overrides,
    ];
  const ofVolumes = faults.some(isAboutVolume) ? [repairVolume] : [];
  if (faults.some(isEssential)) {
    if (ofVolumes.length > 0) return ofVolumes;
    const hasBrokenEtcd = faults.some(({ subject }) => subject.part === "etcd");
    return hasBrokenEtcd ? [{ action: "give-up", hostnames: [hostname] }] : [];
  }
  const edits = faults.some(({ type }) => type === "NodeIpKept") ? [keepNodeIp()] : [];
  if (faults.some(isAboutLinks)) edits.push(selectByMac());
  if (faults.some(({ type }) => type === "KernelArgumentSet")) edits.push(useSchematicArguments());
  return [...ofVolumes, ...edits, ...adviseOnExtensions(faults), ...overrides];
}
