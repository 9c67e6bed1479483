/**
 * Compares what a machine reports in maintenance mode with what its config and its image assume,
 * before its disk is erased. A mismatch is refused if it would certainly keep the node from
 * working. A running node's links are compared with its edit in the same way.
 */

import {
  clusterSubnetsIn,
  describeOverlap,
  findClusterSubnet,
} from "../../machine-config/cluster-subnets.ts";
import { imageTraitsOf } from "../../machine-config/image-traits.ts";
import { unknownKindsIn } from "../../machine-config/impact.ts";
import { bytesOf } from "../../machine-config/install-disk.ts";
import { versionIn } from "../../machine-config/kubernetes-versions.ts";
import { findBondsOfOwnVlan, isPhysical, type LinkUse } from "../../machine-config/links.ts";
import { isKnownKind, overlaps, settingsWith } from "../../machine-config/lookup.ts";
import {
  addressOfCidr,
  endsDefaultDhcp,
  staticAddressesIn,
  usesKubeSpan,
  virtualIpsIn,
} from "../../machine-config/network.ts";
import { changesBetween, documentsIn } from "../../machine-config/parse.ts";
import { kindInKey, readAll, readByDocument } from "../../machine-config/read.ts";
import { settings } from "../../machine-config/settings.ts";
import {
  describeNoRoom,
  fillsDisk,
  needsSystemDisk,
  volumeLayoutIn,
  type WantedVolume,
} from "../../machine-config/volume-layout.ts";
import { volumeKeysIn } from "../../machine-config/volumes.ts";
import { subnetsOverlap } from "../../util/address.ts";
import { valueAt } from "../../util/values.ts";
import { findIncompatibility, minorOf } from "../../util/versions.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import { type Finding, prevents, refusal, refusalIf, warning } from "../model/finding.ts";
import type { InstallDisks } from "../observe/install-disk.ts";
import { type ObservedFacts, systemDiskOf } from "../observe/machine-facts.ts";
import type { ConfiguredNode } from "../observe/observe.ts";
import { allowForRun } from "../stop/allow-steps.ts";
import { edit, repair } from "../stop/next-step.ts";
import type { PlanInputs } from "./inputs.ts";
import { mayAddDisks } from "./install-disk.ts";
import { findUnmatchedFilters } from "./removals.ts";

const gibibyte = 2 ** 30;

/** @param machine - Without `facts`, as in a preview that reaches no node, nothing is found. */
export function checkMachineFit(
  node: NodeSpec,
  { facts, disks }: { readonly facts?: ObservedFacts; readonly disks?: InstallDisks },
  inputs: Pick<PlanInputs, "allow" | "allowedForRun" | "isoUrls">,
): Finding[] {
  if (!facts) return [];
  const network = [...checkLinks(node, facts), ...checkAddresses(node, facts)];
  const findings = [
    ...(mayGainLinks(node, facts) ? asWarnings(network) : network),
    ...(disks ? checkVolumes(node, facts, disks) : []),
    // actions/install.ts deals with an older Talos on the disk.
    ...(disks?.talosOn ? [] : checkBootedVersion(node, facts, inputs.isoUrls?.[node.hostname])),
    ...checkBoot(node, facts, disks),
    ...checkMemory(node, facts),
  ];
  return unlessAllowed(`machine/${node.hostname}`, findings, inputs);
}

/**
 * Turns the refusals into warnings if the user allows `name`. Otherwise adds to each refusal how to
 * allow it.
 */
function unlessAllowed(
  name: string,
  findings: readonly Finding[],
  { allow, allowedForRun }: Pick<PlanInputs, "allow" | "allowedForRun">,
): Finding[] {
  if (allow.includes(name)) return asWarnings(findings);
  const consent = allowForRun([name], allowedForRun);
  return findings.map((finding) =>
    prevents(finding) ? { ...finding, steps: [...finding.steps, ...consent] } : finding,
  );
}

const asWarnings = (findings: readonly Finding[]) =>
  findings.map(({ message, steps }) => warning(message, ...steps));

/** Whether the installed system may have links, or names for them, that the booted one lacks. */
function mayGainLinks({ machineConfig, imageTraits }: NodeSpec, facts: ObservedFacts): boolean {
  const documents = documentsIn(machineConfig);
  const booted = imageTraitsOf(facts.platform, facts.schematic);
  return (
    (imageTraits !== undefined && imageTraits.join() !== booted.join()) ||
    readAll(documents, "kernelModules").length > 0 ||
    readAll(documents, "extensionServices").length > 0 ||
    [...documents.keys()].some((id) => id !== "" && !isKnownKind(kindInKey(id)))
  );
}

/**
 * Reports the links that an edit names and a running node lacks. Most missing links only cause a
 * warning, because a failed edit is rolled back. A missing link for a virtual IP is refused: the IP
 * answers while any other node holds it, so the health checks would only fail on the last node.
 */
export function checkEditedLinks(
  node: NodeSpec,
  machine: ConfiguredNode,
  inputs: Pick<PlanInputs, "allow" | "allowedForRun">,
): Finding[] {
  const { links = [], before = [], after = [] } = machine.details?.editedLinks ?? {};
  const lost = virtualIpsIn(node.machineConfig).filter(
    (ip) => hasNoLink(after, ip) && !hasNoLink(before, ip),
  );
  const isFatal = ({ addresses }: LinkUse) => addresses.some((each) => lost.includes(each));
  const known = before.flatMap(({ missing }) => missing);
  const reported = after.filter(
    (use) => isFatal(use) || use.missing.some((name) => !known.includes(name)),
  );
  const findings = reportMissingLinks(reported, links, isFatal);
  return mayEditAddLinks(node, machine)
    ? asWarnings(findings)
    : unlessAllowed(`node/${node.hostname}/virtual-ip`, findings, inputs);
}

/**
 * Whether an edit may give a running node new links, like `mayGainLinks` for a new machine. A
 * running node already has the links of its present modules and extensions.
 */
function mayEditAddLinks(node: NodeSpec, { active, schematicId }: ConfiguredNode): boolean {
  const changes = changesBetween(active, node.machineConfig);
  return (
    node.schematicId !== schematicId ||
    unknownKindsIn(changes).length > 0 ||
    changes.some(
      ({ path }) => overlaps(path, "kernelModules") || overlaps(path, "extensionServices"),
    )
  );
}

const isDead = ({ carriers }: LinkUse) => carriers?.length === 0;

/** Whether the config assigns this address only to links that the machine lacks. */
function hasNoLink(uses: readonly LinkUse[], address: string): boolean {
  const holders = uses.filter(({ addresses }) => addresses.includes(address));
  return holders.length > 0 && holders.every(isDead);
}

/** Reports each missing link once, as a refusal if any of its uses is fatal. */
function reportMissingLinks(
  uses: readonly LinkUse[],
  links: ObservedFacts["links"],
  isFatal: (use: LinkUse) => boolean,
): Finding[] {
  return [...Map.groupBy(uses, (use) => describeMissingLink(use, links))].map(([message, group]) =>
    refusalIf(group.some(isFatal), message, edit("Correct the patch.")),
  );
}

function describeMissingLink({ name, missing }: LinkUse, links: ObservedFacts["links"]): string {
  const present = links
    .filter(isPhysical)
    .map(({ id, hardwareAddr }) => (hardwareAddr ? `${id} (${hardwareAddr})` : id));
  const owner = missing.includes(name) ? "" : `, for ${name}`;
  return (
    `its config names the link ${missing.join(" and ")}${owner}, which matches no single link of ` +
    `the machine. It has ${present.join(", ") || "no physical link"}`
  );
}

/**
 * Checks that a new machine has the links that its config names. A patch for several hardware
 * models often names spare links, so a missing link is only refused if the node would lack its
 * address or a virtual IP.
 */
function checkLinks({ address, machineConfig }: NodeSpec, facts: ObservedFacts): Finding[] {
  const { linkUses, links } = facts;
  const needed = [address, ...virtualIpsIn(machineConfig)];
  const hasNeeded = ({ addresses }: LinkUse) =>
    addresses.some((each) => needed.includes(each) && hasNoLink(linkUses, each));
  const hasAddress =
    !endsDefaultDhcp(machineConfig) ||
    linkUses.some((use) => !isDead(use) && (use.usesDhcp || use.addresses.includes(address)));
  const isFatal = (use: LinkUse) =>
    isDead(use) && (hasNeeded(use) || (use.usesDhcp && !hasAddress));

  const incomplete = linkUses.filter(({ missing }) => missing.length > 0);
  const unplugged = linkUses.filter(
    (use) =>
      use.addresses.some((each) => needed.includes(each)) &&
      !isDead(use) &&
      use.carriers?.every(({ linkState }) => !linkState),
  );
  return [
    ...reportMissingLinks(incomplete, links, isFatal),
    ...[...new Set(unplugged.map(({ name }) => name))].map((name) =>
      warning(`the link ${name} has no carrier`, repair("Check its cable, or name another link.")),
    ),
    ...findBondsOfOwnVlan(machineConfig).map((name) =>
      warning(
        `the selectors of ${name} also match its own VLAN`,
        edit("Add physical: true to them."),
      ),
    ),
  ];
}

/** Checks that etcd and the kubelet will find an address to use. */
function checkAddresses({ address, machineConfig }: NodeSpec, facts: ObservedFacts): Finding[] {
  const reported = facts.addresses.map(addressOfCidr);
  const all = [...new Set([address, ...staticAddressesIn(machineConfig), ...reported])];
  const usable = all.filter((each) => !findClusterSubnet(machineConfig, each));
  // DHCP has already run on each physical link, but not on a VLAN or a bond.
  const isComplete = !usesKubeSpan(machineConfig) && !facts.linkUses.some(mayGetNewLease(facts));

  const subnet = findClusterSubnet(machineConfig, address);
  if (subnet)
    return [refusalIf(isComplete && usable.length === 0, describeOverlap(address, subnet))];
  const unmatched = findUnmatchedFilters(machineConfig, usable).map(({ path }) =>
    refusalIf(
      isComplete,
      `${path} matches none of its addresses (${usable.join(", ")}), so the node does not start`,
    ),
  );
  const warnings = clusterSubnetsIn(machineConfig).flatMap(({ kind, cidr }) =>
    facts.addresses
      .filter((network) => subnetsOverlap(network, cidr))
      .map((network) => warning(`its network ${network} overlaps the ${kind} subnet ${cidr}`)),
  );
  return [...unmatched, ...warnings];
}

const mayGetNewLease =
  ({ links }: ObservedFacts) =>
  ({ name, usesDhcp }: LinkUse) =>
    usesDhcp && !links.some(({ id, linkState }) => id === name && linkState);

/** The least that the boot partitions, META, STATE and EPHEMERAL take, in Talos 1.12 and later. */
const systemBytes = 2 * gibibyte;
const minEphemeralBytes = 2 * gibibyte;
/** @see https://docs.siderolabs.com/talos/v1.14/getting-started/system-requirements */
const minDiskBytes = 10e9;

function checkVolumes(node: NodeSpec, facts: ObservedFacts, disks: InstallDisks): Finding[] {
  const systemDisk = systemDiskOf(disks);
  const { ephemeral, others } = volumeLayoutIn(node.machineConfig);
  // Talos finds a volume by its label. An installation erases only the system disk's volumes.
  const exists = ({ id }: WantedVolume) =>
    disks.volumes.some(
      ({ label, parent }) => label === id && (disks.talosOn || parent !== systemDisk),
    );
  const disksOf = ({ id }: WantedVolume) => facts.volumeDisks.get(id);
  const wanted = others.filter((volume) => !exists(volume));
  const unmatched = [ephemeral, ...wanted]
    .filter((volume) => !exists(volume) && disksOf(volume)?.length === 0)
    // A data disk can be added later, but a node does not start without EPHEMERAL.
    .map((volume) =>
      refusalIf(
        volume === ephemeral && !mayAddDisks(node),
        `the volume ${volume.id} selects none of its disks, so it cannot be created`,
      ),
    );
  const [path, ...alternatives] = disksOf(ephemeral) ?? [];
  if (!path || alternatives.length > 0 || exists(ephemeral)) return unmatched;

  const neighbors = wanted.filter((volume) => disksOf(volume)?.join() === path);
  if (neighbors.length > 0 && fillsDisk(ephemeral)) {
    const isCertain = (volume: WantedVolume) => needsSystemDisk(volume) || !mayAddDisks(node);
    const homeless = neighbors.map((volume) =>
      refusalIf(isCertain(volume), describeNoRoom(volume)),
    );
    return [...unmatched, ...homeless];
  }

  // EPHEMERAL takes its maximum size before the other volumes get any space.
  const maximum = neighbors.length > 0 ? bytesOf(ephemeral.maxSize ?? "") : undefined;
  const neededBytes = neighbors.reduce(
    (sum, { minBytes }) => sum + minBytes,
    (path === systemDisk ? systemBytes : 0) +
      (maximum ?? (ephemeral.minBytes || minEphemeralBytes)),
  );
  const size = disks.all.find(({ dev_path }) => dev_path === path)?.size;
  return [...unmatched, ...(size ? checkSize(path, size, neededBytes) : [])];
}

function checkSize(path: string, size: number, neededBytes: number): Finding[] {
  const format = (bytes: number) => `${(bytes / gibibyte).toFixed(1)} GiB`;
  const has = `${path} has ${format(size)}`;
  if (size < neededBytes) {
    const fix = edit("Use a larger disk, or lower the volumes' sizes.");
    return [refusal(`${has}, and its volumes need ${format(neededBytes)}`, fix)];
  }
  return size < minDiskBytes ? [warning(`${has}, which is below Talos's minimum`)] : [];
}

/**
 * Checks that the Talos on the boot medium can read the first config, which that Talos validates.
 * An older Talos can install the declared version if it accepts the config, as it often does with
 * an older `talosContract`.
 */
function checkBootedVersion(node: NodeSpec, facts: ObservedFacts, isoUrl?: string): Finding[] {
  const booted = facts.talosVersion;
  if (!booted || minorOf(booted) >= minorOf(node.talosVersion)) return [];
  const documents = documentsIn(node.machineConfig);
  const hasNewerDocument = settingsWith("forms").some(
    (name) =>
      minorOf(settings[name].forms.since) > minorOf(booted) &&
      [...readByDocument(documents, name).values()].some((value) => value !== undefined),
  );
  const kubernetesVersion = versionIn(node.machineConfig, "kubelet");
  const isCertain =
    hasNewerDocument || !!(kubernetesVersion && findIncompatibility(booted, kubernetesVersion));
  return [
    refusalIf(
      isCertain,
      `it has booted Talos ${booted}, which ${isCertain ? "rejects" : "may reject"} its config`,
      repair(`Boot it from the ISO of ${node.talosVersion}${isoUrl ? ` (${isoUrl})` : ""}.`),
    ),
  ];
}

/** Checks that the firmware will start the installed image, and that it can unlock its volumes. */
function checkBoot(node: NodeSpec, facts: ObservedFacts, disks?: InstallDisks): Finding[] {
  const isSigned = node.installerImage.includes("-installer-secureboot/");
  const findings: Finding[] = [];
  if (facts.secureBoot && !isSigned && !disks?.talosOn) {
    const message = "its firmware enforces SecureBoot, and would not start this image";
    findings.push(refusal(message, edit("Set secureBoot: true.")));
  }

  const overlay = imageTraitsOf(facts.platform, facts.schematic).find(isOverlay);
  if (overlay && node.imageTraits && !node.imageTraits.some(isOverlay)) {
    const message = `it has booted with the ${overlay}, which its schematic lacks`;
    findings.push(warning(message, edit("Add it, or the board may not start again.")));
  }

  const usesTpm = [...volumeKeysIn(documentsIn(node.machineConfig)).values()]
    .flat()
    .some((key) => valueAt(key, "tpm"));
  if (usesTpm && !(isSigned && facts.secureBoot)) {
    const message =
      "a volume is encrypted with a TPM key, which needs a TPM 2.0 and the SecureBoot image. It " +
      "has not booted with SecureBoot, or secureBoot is not set";
    findings.push(warning(message));
  }
  return findings;
}

const isOverlay = (trait: string) => trait.startsWith("overlay ");

/** @see pkg/minimal in Talos */
function checkMemory(node: NodeSpec, { memoryMebibytes }: ObservedFacts): Finding[] {
  const minimum = isControlPlane(node) ? 1848 : 1024;
  if (!memoryMebibytes || memoryMebibytes >= minimum) return [];
  return [warning(`it has ${memoryMebibytes} MiB of memory, and Talos needs ${minimum}`)];
}
