/** Reads the network settings of a machine config, from both v1alpha1 keys and documents. */
import { normalizeAddress } from "../util/address.ts";
import { valueAt } from "../util/yaml.ts";
import { documentsIn } from "./parse.ts";

const listOf = (value: unknown): unknown[] => (Array.isArray(value) ? value : []);

/** Returns everything that can configure a link: documents, v1alpha1 interfaces and their VLANs. */
function linkSettingsIn(config: string): unknown[] {
  const documents = [...documentsIn(config).values()];
  const interfaces = documents.flatMap((document) =>
    listOf(valueAt(document, "machine", "network", "interfaces")),
  );
  const vlans = interfaces.flatMap((device) => listOf(valueAt(device, "vlans")));
  return [...interfaces, ...vlans, ...documents];
}

/** Returns the normalized virtual IPs that a node may hold. */
export function virtualIpsIn(config: string): string[] {
  return linkSettingsIn(config).flatMap((link) => {
    const isDocument = String(valueAt(link, "kind")).endsWith("VIPConfig");
    const address = isDocument ? valueAt(link, "name") : valueAt(link, "vip", "ip");
    return address ? [normalizeAddress(String(address))] : [];
  });
}

/** Returns the static addresses as written, such as `10.0.0.11/24`. */
export function staticCidrsIn(config: string): string[] {
  if (!config.includes("addresses")) return []; // saves parsing most configs
  return linkSettingsIn(config)
    .flatMap((link) => listOf(valueAt(link, "addresses")))
    .map((entry) => String(valueAt(entry, "address") ?? entry));
}

/** Returns the normalized address of a CIDR, without its prefix length. */
export const addressOfCidr = (cidr: string) => normalizeAddress(cidr.replace(/\/\d+$/, ""));

/** Returns the normalized static addresses, without prefix lengths. */
export const staticAddressesIn = (config: string) => staticCidrsIn(config).map(addressOfCidr);

/** Whether DHCP is explicitly enabled on any link. Talos also uses it if no link is configured. */
export function enablesDhcp(config: string): boolean {
  return linkSettingsIn(config).some(
    (link) => valueAt(link, "dhcp") === true || String(valueAt(link, "kind")).startsWith("DHCP"),
  );
}
