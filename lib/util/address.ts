/**
 * IP addresses as text. An IPv6 address has many spellings, so addresses are normalized where they
 * enter the program. After that, `===` compares them.
 */
import { isIP, isIPv6, SocketAddress } from "node:net";
import ipaddr from "ipaddr.js";

/**
 * Returns the canonical form of an IPv6 address, which is also what Talos and Kubernetes print.
 * IPv4 addresses and DNS names are returned unchanged.
 *
 * @see https://www.rfc-editor.org/rfc/rfc5952
 */
export function normalizeAddress(host: string): string {
  return isIPv6(host) ? new SocketAddress({ address: host, family: "ipv6" }).address : host;
}

/** Returns `10.0.0.1:6443`, or `[fd00::1]:6443` for IPv6. */
export function hostPort(host: string, port: number | string): string {
  return isIPv6(host) ? `[${host}]:${port}` : `${host}:${port}`;
}

/**
 * Returns a URL's DNS name or normalized address, without brackets. Returns an empty string if the
 * URL is invalid.
 */
export function hostOf(url: string | URL): string {
  return normalizeAddress(URL.parse(String(url))?.hostname.replace(/^\[|\]$/g, "") ?? "");
}

/** Whether an address is in a subnet (a CIDR or one address). False if either is invalid. */
export function subnetContains(subnet: string, address: string): boolean {
  const [network = ""] = subnet.split("/");
  // ipaddr.js would also take `10.1` for an address.
  if (!isIP(address) || isIP(network) !== isIP(address)) return false;
  if (network === subnet) return normalizeAddress(network) === normalizeAddress(address);
  return ipaddr.isValidCIDR(subnet) && ipaddr.parse(address).match(ipaddr.parseCIDR(subnet));
}

/** Whether two CIDRs have an address in common. */
export const subnetsOverlap = (a: string, b: string) =>
  subnetContains(a, b.replace(/\/.*/, "")) || subnetContains(b, a.replace(/\/.*/, ""));

/** Whether a normalized address or a DNS name stands for this computer. */
export function isLoopback(host: string): boolean {
  return host === "localhost" || host === "::1" || subnetContains("127.0.0.0/8", host);
}

/**
 * Returns what stands in for the address of a node whose machine does not exist yet. No machine can
 * have such an address, and phoebe opens no connection to it.
 *
 * @param index - The node's position in the stack file.
 * @see https://www.rfc-editor.org/rfc/rfc1122#section-3.2.1.3
 */
export const placeholderAddress = (index: number) => `0.1.${index >> 8}.${index & 255}`;

/** Whether an address is a result of {@link placeholderAddress}. */
export const isPlaceholder = (address: string) => /^0\.1\.\d+\.\d+$/.test(address);
