/**
 * Selects a proxy by Go's rules, so that phoebe takes the same route as talosctl, kubectl, Helm
 * and Pulumi's plugins.
 *
 * @see https://pkg.go.dev/golang.org/x/net/http/httpproxy
 */
import { isIP } from "node:net";
import { hostOf, isLoopback, subnetContains } from "../../util/address.ts";
import { UserError } from "../../util/errors.ts";

/** The supported URL schemes, with their default ports. */
const defaultPorts: Record<string, number> = {
  "http:": 80,
  "https:": 443,
  "socks5:": 1080,
  "socks5h:": 1080,
};

/** Returns a URL's port, or the default port of its scheme. */
export const portOf = (url: URL) => Number(url.port || defaultPorts[url.protocol]);

const readVariable = (env: NodeJS.ProcessEnv, name: string) =>
  env[name] || env[name.toLowerCase()] || "";

/** Whether the environment names a proxy for any destination. */
export const hasProxy = (env = process.env) =>
  Boolean(readVariable(env, "HTTPS_PROXY") || readVariable(env, "HTTP_PROXY"));

/**
 * Returns the proxy for a destination, or undefined for a direct connection.
 * The result may contain a password: print it with `describeProxy`.
 *
 * @throws {UserError} If the variable that applies is not a supported proxy URL.
 */
export function proxyFor(target: URL, env = process.env): URL | undefined {
  const variable = target.protocol === "https:" ? "HTTPS_PROXY" : "HTTP_PROXY";
  const value = readVariable(env, variable);
  if (!value || isExempt(target, readVariable(env, "NO_PROXY"))) return undefined;

  const proxy = URL.parse(value.includes("://") ? value : `http://${value}`);
  if (proxy?.hostname && proxy.protocol in defaultPorts) return proxy;
  throw new UserError(`${variable} must be an http://, https:// or socks5:// URL.`);
}

/** Whether a destination is reached directly, with this value of NO_PROXY. */
export function isExempt(target: URL, noProxy: string): boolean {
  const host = hostOf(target);
  if (isLoopback(host)) return true;
  return noProxy
    .split(",")
    .some((entry) => matchesEntry(entry.trim().toLowerCase(), host, portOf(target)));
}

/** An entry of NO_PROXY is `*`, a CIDR, or an address or domain with an optional port. */
function matchesEntry(entry: string, host: string, port: number): boolean {
  if (entry === "*") return true;
  const [, pattern = entry, entryPort] =
    /^\[(.+)\]:(\d+)$/.exec(entry) ?? /^([^:]+):(\d+)$/.exec(entry) ?? [];
  if (!pattern || (entryPort && Number(entryPort) !== port)) return false;
  if (isIP(host)) return subnetContains(pattern, host);

  // With a leading dot, only subdomains match.
  const domain = pattern.replace(/^\*\./, ".");
  return domain.startsWith(".") ? host.endsWith(domain) : `.${host}`.endsWith(`.${domain}`);
}

/** Whether a proxy speaks SOCKS5 rather than HTTP. */
export const isSocks = (proxy: URL) => proxy.protocol.startsWith("socks");

/** Returns a proxy's URL without its credentials. */
export const describeProxy = (proxy: URL) => `${proxy.protocol}//${proxy.host}`;

/** Returns the header that authenticates to an HTTP proxy, if its URL has credentials. */
export function proxyHeaders({ username, password }: URL): Record<string, string> {
  if (!username && !password) return {};
  const credentials = Buffer.from(decodeURIComponent(`${username}:${password}`));
  return { "proxy-authorization": `Basic ${credentials.toString("base64")}` };
}
