/**
 * Compares a machine's links and addresses with what its config assumes. The same checks apply to a
 * blank machine and to an edit of a running one, but an edit is only refused for what it breaks.
 * They have different names, so that an override for an installation does not accept a later edit.
 */

import type { CheckName } from "../../config/checks.ts";
import {
  clusterSubnetsIn,
  describeOverlap,
  findClusterSubnet,
} from "../../machine-config/cluster-subnets.ts";
import {
  describeCards,
  findBondsOfOwnVlan,
  hasNoLink,
  isDead,
  type LinkUse,
} from "../../machine-config/links.ts";
import { overlaps } from "../../machine-config/lookup.ts";
import {
  addressOfCidr,
  enablesDhcp,
  endsDefaultDhcp,
  staticAddressesIn,
  usesKubeSpan,
  virtualIpsIn,
} from "../../machine-config/network.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { findUnmatchedFilters } from "../../machine-config/subnet-filters.ts";
import { subnetsOverlap } from "../../util/address.ts";
import { truncate } from "../../util/redact.ts";
import type { NodeSpec } from "../model/declared.ts";
import { type Finding, refusal, refusalIf, warning } from "../model/finding.ts";
import type { ObservedNetwork } from "../observe/machine-facts.ts";
import { edit, type Remedy, repair } from "../stop/remedy.ts";

/**
 * Checks that a machine has the links that its config names. A patch for several hardware models
 * often names spare links, so a missing link is only refused if no rollback would catch the result:
 *
 * - A virtual IP has no link. The IP answers while any other node holds it, so the health checks
 *   would only fail on the last node.
 * - A blank machine would lack its address. Talos reverts such an edit of a running machine.
 */
export function checkLinks(
  { address, machineConfig }: NodeSpec,
  { linkUses, links, active }: ObservedNetwork,
): Finding[] {
  const before = active?.linkUses ?? [];
  const needed = [...(active ? [] : [address]), ...virtualIpsIn(machineConfig)].filter(
    (each) => !hasNoLink(before, each),
  );
  const hasNeeded = ({ addresses }: LinkUse) =>
    addresses.some((each) => needed.includes(each) && hasNoLink(linkUses, each));
  const needsDhcp =
    !active &&
    endsDefaultDhcp(machineConfig) &&
    !linkUses.some((use) => !isDead(use) && (use.usesDhcp || use.addresses.includes(address)));
  const isFatal = (use: LinkUse) => isDead(use) && (hasNeeded(use) || (use.usesDhcp && needsDhcp));
  const checkOf = (uses: readonly LinkUse[]): CheckName | undefined => {
    const fatal = uses.filter(isFatal);
    if (fatal.length === 0) return undefined;
    if (active) return "virtual-ip-link";
    const losesAddress = fatal.some(
      (use) => use.addresses.includes(address) || (use.usesDhcp && needsDhcp),
    );
    return losesAddress ? "install-link" : "install-virtual-ip";
  };

  const known = before.flatMap(({ missing }) => missing);
  const incomplete = linkUses.filter(
    (use) => isFatal(use) || use.missing.some((name) => !known.includes(name)),
  );
  const unplugged = linkUses.filter(
    (use) =>
      use.addresses.some((each) => needed.includes(each)) &&
      !isDead(use) &&
      !before.some(({ name }) => name === use.name) &&
      use.carriers?.every(({ linkState }) => !linkState),
  );
  return [
    ...reportMissingLinks(
      incomplete,
      links,
      checkOf,
      active ? edit("Correct the patch.") : defineLink,
    ),
    ...[...new Set(unplugged.map(({ name }) => name))].map((name) =>
      warning(`the link ${name} has no carrier`, repair("Check its cable, or use another link.")),
    ),
    ...findBondsOfOwnVlan(machineConfig).map((name) =>
      warning(
        `the selectors of ${name} also match its own VLAN`,
        edit("Add physical: true to them."),
      ),
    ),
  ];
}

/** In a stack from `phoebe init`, each node's own patch names the link that shared patches use. */
const defineLink = edit(
  "If the other nodes define that link in their own patch, such as nodes/<hostname>/network.yaml, " +
    "copy it for this node, and change its MAC address and any static address. Otherwise correct " +
    "the patch that uses the link.",
);

/** Reports each missing link once, as a refusal if its uses fail a check. */
function reportMissingLinks(
  uses: readonly LinkUse[],
  links: ObservedNetwork["links"],
  checkOf: (uses: readonly LinkUse[]) => CheckName | undefined,
  fix: Remedy,
): Finding[] {
  return [...Map.groupBy(uses, (use) => describeMissingLink(use, links))].map(
    ([message, group]) => {
      const check = checkOf(group);
      return check ? refusal(check, message, fix) : warning(message, fix);
    },
  );
}

function describeMissingLink({ name, missing }: LinkUse, links: ObservedNetwork["links"]): string {
  const owner = missing.includes(name) ? "" : `, for ${name}`;
  return (
    `its config uses the link ${missing.join(" and ")}${owner}, which matches no single link ` +
    `of the machine. It has ${describeCards(links)}`
  );
}

/**
 * Checks that etcd and the kubelet will find an address to use. A running kubelet keeps its address
 * until the next boot, so neither verification nor a rollback would catch such an edit.
 */
export function checkAddresses(
  { hostname, address, machineConfig }: NodeSpec,
  network: ObservedNetwork,
) {
  const { active } = network;
  const present = [address, ...network.addresses.map(addressOfCidr)];
  const removed = active ? staticAddressesIn(active.config) : [];
  const kept = present.filter((each) => each === address || !removed.includes(each));
  const usable = usableAddresses(machineConfig, kept);

  const known = active
    ? findUnmatchedFilters(active.config, usableAddresses(active.config, present))
    : [];
  const check = active ? "unmatched-subnets" : "install-subnets";
  const unmatched = findUnmatchedFilters(machineConfig, usable).map(({ name, path, subnets }) =>
    refusalIf(
      { check, subject: `${hostname}/${name === "nodeIpSubnets" ? "kubelet" : "etcd"}` },
      !mayGainAddress(machineConfig, network, subnets) &&
        !known.some((old) => old.name === name && `${old.subnets}` === `${subnets}`),
      `${path} matches none of its addresses (${truncate(usable.join(", ") || "none is usable", 200)}), so ` +
        `${name === "nodeIpSubnets" ? "the kubelet" : "etcd"} does not start at its next boot`,
      edit("Correct the subnets in the patch."),
    ),
  );
  // The pod and Service subnets of a running node cannot change, and its CNI has addresses in them.
  if (active) return unmatched;

  const subnet = findClusterSubnet(machineConfig, address);
  if (subnet) {
    const isCertain = usable.length === 0 && !mayGainAddress(machineConfig, network);
    return [
      refusalIf("address-overlap", isCertain, describeOverlap(address, subnet)),
      ...unmatched,
    ];
  }
  const warnings = clusterSubnetsIn(machineConfig).flatMap(({ kind, cidr }) =>
    network.addresses
      .filter((own) => subnetsOverlap(own, cidr))
      .map((own) => warning(`its network ${own} overlaps the ${kind} subnet ${cidr}`)),
  );
  return [...unmatched, ...warnings];
}

/** Adds a config's static addresses to these addresses, and leaves out what Talos never chooses. */
function usableAddresses(config: string, addresses: readonly string[]): string[] {
  const virtualIps = virtualIpsIn(config);
  return [...new Set([...addresses, ...staticAddressesIn(config)])].filter(
    (each) => !findClusterSubnet(config, each) && !virtualIps.includes(each),
  );
}

/** Whether a config may give a machine an address in these subnets that is not known yet. */
function mayGainAddress(
  config: string,
  { links, linkUses, active }: ObservedNetwork,
  subnets: readonly string[] = [],
): boolean {
  if (usesKubeSpan(config) && !(active && usesKubeSpan(active.config))) return true;
  // On a blank machine, DHCP has already run on each physical link, but not on a VLAN or a bond.
  if (!active)
    return linkUses.some(
      ({ name, usesDhcp }) => usesDhcp && !links.some((link) => link.id === name && link.linkState),
    );
  // An edited link may get another DHCP lease, or an IPv6 address from a router advertisement.
  const editsLinks = changesBetween(active.config, config).some(({ path }) =>
    overlaps(path, "links"),
  );
  const usesDhcp = enablesDhcp(config) || !endsDefaultDhcp(config);
  return editsLinks && (usesDhcp || subnets.some((subnet) => subnet.includes(":")));
}
