/**
 * Reads the hardware of a machine in maintenance mode, or the network of a running machine, and
 * evaluates the selectors of the machine's config against what it has read.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Service } from "../../clients/kubernetes/types.ts";
import type { DhcpServer, MachineFacts, NetworkLink } from "../../clients/talos/api.ts";
import { findClusterSubnet } from "../../machine-config/cluster-subnets.ts";
import { overlayIn } from "../../machine-config/image-traits.ts";
import { findLinkUses, type LinkUse } from "../../machine-config/links.ts";
import { overlaps } from "../../machine-config/lookup.ts";
import { enablesDhcp, nameServersIn, virtualIpsIn } from "../../machine-config/network.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { subnetFilters } from "../../machine-config/subnet-filters.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeSpec } from "../model/declared.ts";
import { orUnknown } from "../model/wait.ts";
import { listItems } from "./kubernetes.ts";

/** The links and addresses of a blank or running machine, and how its config uses the links. */
export interface ObservedNetwork extends Pick<MachineFacts, "links" | "addresses"> {
  readonly linkUses: readonly LinkUse[];
  /** Its addresses by the kernel's name of each link. Read if the config has a virtual IP. */
  readonly addressesByLink?: Readonly<Record<string, readonly string[]>>;
  /** The machine's config, and how that config uses the links. Absent on a blank machine. */
  readonly active?: { readonly config: string; readonly linkUses: readonly LinkUse[] };
  /** What DHCP provides to a running machine. The gateways only if all of its DHCP may end. */
  readonly dhcpServers?: readonly DhcpServer[];
}

/** A machine's facts, compared with its config. */
export interface ObservedFacts extends MachineFacts, ObservedNetwork {
  /** Set only if the declared image has an overlay. */
  readonly architecture?: string;
  /** Set only if one of its name servers may run in the cluster. */
  readonly servers?: ObservedServers;
}

/** @throws {ClientError} If a request fails. */
export async function readMachineFacts(
  { talos }: ReadContext,
  api: KubernetesClient | undefined,
  address: string,
  { machineConfig: config, schematic }: Pick<NodeSpec, "machineConfig" | "schematic">,
): Promise<ObservedFacts> {
  const facts = await talos.machineFacts(address);
  const architecture = overlayIn(schematic)
    ? await talos.architecture(address, "maintenance")
    : undefined;
  const addressesByLink =
    virtualIpsIn(config).length > 0
      ? await talos.addressesByLink(address, "maintenance")
      : undefined;
  const linkUses = await findLinkUses(config, facts.links);
  // An installation does not wait for the Kubernetes API, whose repair it may be.
  const loadBalancers = (await orUnknown(listLoadBalancerAddresses(api))) ?? [];
  const mayUseCluster =
    loadBalancers.length > 0 ||
    nameServersIn(config).some((each) => findClusterSubnet(config, each));
  const servers = mayUseCluster
    ? { dhcp: await talos.dhcpServers(address, "maintenance"), loadBalancers }
    : undefined;
  return { ...facts, architecture, linkUses, addressesByLink, servers };
}

/**
 * Reads a running node's network. Undefined unless the edit is about links, virtual IPs or subnet
 * filters.
 *
 * @throws {ClientError} If a request fails.
 */
export async function readEditedNetwork(
  { talos }: ReadContext,
  address: string,
  active: string,
  declared = active,
): Promise<ObservedNetwork | undefined> {
  const editsNetwork = changesBetween(active, declared).some(({ path }) =>
    (["links", "virtualIps", ...subnetFilters] as const).some((name) => overlaps(path, name)),
  );
  if (!editsNetwork) return undefined;
  const [links, addressesByLink] = await Promise.all([
    talos.links(address, "configured"),
    talos.addressesByLink(address, "configured"),
  ]);
  const addresses = Object.values(addressesByLink).flat();
  const before = await findLinkUses(active, links);
  const linkUses = await findLinkUses(declared, await withoutLinksCreatedBy(active, links));
  const leased = await talos.dhcpServers(address);
  const gateways = leased.length > 0 && !enablesDhcp(declared) ? await talos.gateways(address) : [];
  const dhcpServers = [...leased, ...gateways];
  const present = { links, addresses, addressesByLink, dhcpServers };
  return { ...present, linkUses, active: { config: active, linkUses: before } };
}

/**
 * Leaves out the bonds, bridges and VLANs that a config creates, because the next config cannot
 * rely on them. Those that come from the kernel arguments or the platform stay.
 */
async function withoutLinksCreatedBy(config: string, links: readonly NetworkLink[]) {
  const isLogical = ({ kind = "" }: NetworkLink) => ["bond", "bridge", "vlan"].includes(kind);
  // Match the config against the other links only. A bond that the config merely uses is then
  // reported as missing, whereas a bond that the config creates is found through its members.
  const otherLinks = links.filter((link) => !isLogical(link));
  const uses = await findLinkUses(config, otherLinks);
  const found = uses.filter(({ name, missing }) => !missing.includes(name)).map(({ name }) => name);
  const isCreated = (link: NetworkLink) => isLogical(link) && found.includes(link.id);
  return links.filter((link) => !isCreated(link));
}

/** What a config does not say about a node's name servers and time servers. */
export interface ObservedServers {
  readonly dhcp: readonly DhcpServer[];
  /** The addresses of the LoadBalancer Services. Empty while the Kubernetes API is down. */
  readonly loadBalancers: readonly string[];
}

/**
 * Returns undefined unless the edit is about name servers, static host names or the time.
 *
 * @throws {ClientError} If a request fails.
 */
export async function readEditedServers(
  { talos }: ReadContext,
  api: KubernetesClient | undefined,
  address: string,
  active: string,
  declared = active,
): Promise<ObservedServers | undefined> {
  const editsServers = changesBetween(active, declared).some(({ path }) =>
    (["nameservers", "staticHostNames", "time"] as const).some((name) => overlaps(path, name)),
  );
  if (!editsServers) return undefined;
  const loadBalancers = await listLoadBalancerAddresses(api);
  return { dhcp: await talos.dhcpServers(address), loadBalancers };
}

async function listLoadBalancerAddresses(api: KubernetesClient | undefined): Promise<string[]> {
  const services = api ? await listItems<Service>(api, "/api/v1/services") : [];
  const ingresses = services.flatMap(({ status }) => status?.loadBalancer?.ingress ?? []);
  return ingresses.flatMap(({ ip }) => ip ?? []);
}
