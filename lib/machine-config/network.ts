/** Reads the network settings of a machine config, from both v1alpha1 keys and documents. */
import { normalizeAddress } from "../util/address.ts";
import { documentsIn } from "./parse.ts";
import { readAll } from "./read.ts";

/** Returns the normalized virtual IPs that a node may hold. */
export const virtualIpsIn = (config: string) =>
  readAll(documentsIn(config), "virtualIpAddresses").map((ip) => normalizeAddress(String(ip)));

/** Returns the static addresses as written, such as `10.0.0.11/24`. */
export const staticCidrsIn = (config: string) =>
  readAll(documentsIn(config), "staticAddresses").map(String);

/** Returns the normalized address of a CIDR, without its prefix length. */
export const addressOfCidr = (cidr: string) => normalizeAddress(cidr.replace(/\/\d+$/, ""));

/** Returns the normalized static addresses, without prefix lengths. */
export const staticAddressesIn = (config: string) => staticCidrsIn(config).map(addressOfCidr);

/** Whether DHCP is explicitly enabled on any link. Talos also uses it if no link is configured. */
export const enablesDhcp = (config: string) => readAll(documentsIn(config), "dhcp").some(Boolean);
