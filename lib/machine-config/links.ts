/**
 * Works out which of a machine's network links a config refers to. Talos accepts any name, and
 * waits for such a link to appear.
 *
 * @see link_alias_config.go and device_config.go in Talos's controllers/network
 */
import { createHash } from "node:crypto";
import { runInNewContext } from "node:vm";
import type { NetworkLink } from "../clients/talos/api.ts";
import { normalizeAddress } from "../util/address.ts";
import { matchesWildcard } from "../util/strings.ts";
import { isMapping, stringsIn, valueAt } from "../util/values.ts";
import { addressOfCidr } from "./network.ts";
import { documentsIn } from "./parse.ts";
import { type Documents, readAll, readByDocument } from "./read.ts";

/** A link that a config configures, with what the machine has for it. */
export interface LinkUse {
  /** Its name, or the JSON of a legacy selector. */
  readonly name: string;
  /** The static addresses and virtual IPs that it gets. */
  readonly addresses: readonly string[];
  readonly usesDhcp: boolean;
  /**
   * The machine's links that carry its traffic. Empty if they are missing, and undefined if it
   * needs none or phoebe cannot tell.
   */
  readonly carriers: readonly NetworkLink[] | undefined;
  /** The names and selectors, its own or its members', that have to match a link of the machine. */
  readonly cards: readonly string[];
  /** Those of `cards` for which the machine has no link. */
  readonly missing: readonly string[];
}

type Resolved = Pick<LinkUse, "carriers" | "cards" | "missing">;
type Resolver = (name: string) => Resolved;

const unknown: Resolved = { carriers: undefined, cards: [], missing: [] };

const resolvedTo = (carriers: readonly NetworkLink[], name: string): Resolved => ({
  carriers,
  cards: [name],
  missing: carriers.length > 0 ? [] : [name],
});

/** A bond or a bridge works with any of its members. */
const anyOf = (members: readonly Resolved[]): Resolved => ({
  carriers:
    members.length > 0 && members.every(({ carriers }) => carriers)
      ? members.flatMap(({ carriers = [] }) => carriers)
      : undefined,
  cards: members.flatMap(({ cards }) => cards),
  missing: members.flatMap(({ missing }) => missing),
});

/** Whether a link is a network interface, as opposed to a bond, a VLAN or the loopback. */
export const isPhysical = ({ type, kind }: NetworkLink) => type === "ether" && !kind;

/** Returns the name in a key of `Documents`. */
export const nameIn = (documentId: string) => documentId.replace(/^\S+ /, "");

/**
 * Identifies a link by its name or its selector. A selector may hold a secret reference's value.
 */
export const linkIdOf = (link: unknown = "") =>
  typeof link === "string"
    ? link
    : `#${createHash("sha256").update(JSON.stringify(link)).digest("hex").slice(0, 6)}`;

/** Whether the machine lacks every link that would carry this link's traffic. */
export const isDead = ({ carriers }: LinkUse) => carriers?.length === 0;

/** Whether the config assigns this address only to links that the machine lacks. */
export function hasNoLink(uses: readonly LinkUse[], address: string): boolean {
  const holders = uses.filter(({ addresses }) => addresses.includes(address));
  return holders.length > 0 && holders.every(isDead);
}

/** Lists a machine's network cards for a message, with their MAC addresses. */
export const describeCards = (links: readonly NetworkLink[]) =>
  links
    .filter(isPhysical)
    .map(({ id, hardwareAddr }) => (hardwareAddr ? `${id} (${hardwareAddr})` : id))
    .join(", ") || "no physical link";

/** Lists the links that a config configures. One link may have several entries. */
export async function findLinkUses(
  config: string,
  links: readonly NetworkLink[],
): Promise<LinkUse[]> {
  const documents = documentsIn(config);
  const resolve = await resolverFor(documents, links);
  const addresses = readByDocument(documents, "staticAddresses");
  const dhcp = readByDocument(documents, "dhcp");
  const selectors = readByDocument(documents, "selectedLinks");
  const configured = [...readByDocument(documents, "configuredLinks").keys()].filter(
    (id) => !selectors.get(id),
  );
  const created = [...readByDocument(documents, "linkMembers").keys()];

  const ofDocuments = [...configured, ...created].map((id) => ({
    name: nameIn(id),
    addresses: stringsIn(addresses.get(id)).map(addressOfCidr),
    usesDhcp: dhcp.has(id),
  }));
  const ofVirtualIps = [...readByDocument(documents, "virtualIpLinks")].flatMap(([id, name]) =>
    typeof name === "string"
      ? { name, addresses: [normalizeAddress(nameIn(id))], usesDhcp: false }
      : [],
  );
  return [
    ...[...ofDocuments, ...ofVirtualIps].map((use) => ({ ...use, ...resolve(use.name) })),
    ...readAll(documents, "legacyLinks")
      .filter((entry) => !valueAt(entry, "ignore"))
      .map((entry) => ({ ...describeLegacy(entry), ...resolveLegacy(entry, links, resolve) })),
  ];
}

async function resolverFor(documents: Documents, links: readonly NetworkLink[]): Promise<Resolver> {
  const aliases = await assignAliases(documents, links);
  const members = new Map(
    [...readByDocument(documents, "linkMembers")].map(([id, names]) => [
      nameIn(id),
      stringsIn(names),
    ]),
  );
  const created = otherCreatedLinks(documents);

  const resolve = (name: string, above: readonly string[] = []): Resolved => {
    if (above.includes(name)) return unknown;
    const parts = members.get(name);
    if (parts) return anyOf(parts.map((part) => resolve(part, [...above, name])));
    if (created.includes(name)) return unknown;
    const named = links.filter(({ id, altNames = [] }) => id === name || altNames.includes(name));
    if (named.length > 0) return resolvedTo(named, name);
    return aliases ? resolvedTo([aliases.get(name) ?? []].flat(), name) : unknown;
  };
  return (name) => resolve(name);
}

/** Any other named document may create a link, also one of a kind that phoebe does not know. */
function otherCreatedLinks(documents: Documents): string[] {
  const referring = [
    ...readByDocument(documents, "configuredLinks").keys(),
    ...readByDocument(documents, "linkAliasSelectors").keys(),
  ];
  const legacy = readAll(documents, "legacyLinks").flatMap((entry) => {
    const name = String(valueAt(entry, "interface"));
    const vlans = vlansOf(entry).map((vlan) => `${name}.${valueAt(vlan, "vlanId")}`);
    return isLogical(entry) ? [name, ...vlans] : vlans;
  });
  return [
    ...["lo", "kubespan", "siderolink"],
    ...[...documents.keys()].filter((id) => !referring.includes(id)).map(nameIn),
    ...stringsIn(readAll(documents, "vethPeers")),
    ...legacy,
  ];
}

/** Returns the links by their aliases. Undefined if a selector cannot be evaluated. */
async function assignAliases(
  documents: Documents,
  links: readonly NetworkLink[],
): Promise<Map<string, NetworkLink> | undefined> {
  const aliases = new Map<string, NetworkLink>();
  const selectors = [...readByDocument(documents, "linkAliasSelectors")];
  const macOf = (link: NetworkLink) => link.permanentAddr || link.hardwareAddr || "";
  const physical = links.filter(isPhysical).sort((a, b) => macOf(a).localeCompare(macOf(b)));
  selectors.sort(([a], [b]) => (a < b ? -1 : 1));
  const selected = await selectLinks(
    selectors.map(([, selector]) => String(selector)),
    physical,
  );
  if (!selected) return undefined;

  for (const [position, [id]] of selectors.entries()) {
    const [name, matches = []] = [nameIn(id), selected[position]];
    // Only a pattern such as net%d may match several links. Otherwise none gets the alias.
    if (matches.length > 1 && !name.includes("%d")) continue;
    const free = matches.filter((link) => ![...aliases.values()].includes(link));
    for (const [index, link] of free.entries()) aliases.set(name.replace("%d", `${index}`), link);
  }
  return aliases;
}

/**
 * How long a config's selectors may take. Ordinary ones need a millisecond. But a worker reports its
 * own config, and a regular expression or a few nested loops can take days.
 */
const selectorTimeoutMs = 1000;

/** Returns the links that each CEL expression selects, or undefined if one cannot be evaluated. */
async function selectLinks(expressions: readonly string[], links: readonly NetworkLink[]) {
  if (expressions.length === 0) return [];
  const { Environment } = await import("@marcbachmann/cel-js");
  const environment = new Environment({ unlistedVariablesAreDyn: true })
    .registerFunction("glob(string, string): bool", matchesWildcard)
    .registerFunction("mac(bytes): string", (bytes: Uint8Array) =>
      (Buffer.from(bytes).toString("hex").match(/../g) ?? []).join(":"),
    );
  const bytesOf = (mac = "") => Uint8Array.from(Buffer.from(mac.replaceAll(":", ""), "hex"));
  const matches = (expression: string, found: NetworkLink) => {
    const link = {
      hardware_addr: bytesOf(found.hardwareAddr),
      permanent_addr: bytesOf(found.permanentAddr),
      driver: found.driver ?? "",
      bus_path: found.busPath ?? "",
      pciid: found.pciID ?? "",
      link_state: found.linkState ?? false,
    };
    return environment.evaluate(expression, { link }) === true;
  };
  const select = () => expressions.map((each) => links.filter((link) => matches(each, link)));
  try {
    return runInNewContext(
      "select()",
      { select },
      { timeout: selectorTimeoutMs },
    ) as NetworkLink[][];
  } catch {
    // Talos has validated the expressions, so one uses something that only Talos knows, or is slow.
    return undefined;
  }
}

/** Returns the list below these keys, which is empty if it is unset. */
export const listAt = (value: unknown, ...keys: string[]) => [valueAt(value, ...keys) ?? []].flat();
const vlansOf = (entry: unknown) => listAt(entry, "vlans");
/** Whether a legacy entry creates its link. */
export const isLogical = (entry: unknown) =>
  ["bond", "bridge", "dummy", "wireguard"].some((key) => valueAt(entry, key));

function describeLegacy(entry: unknown): Omit<LinkUse, keyof Resolved> {
  const parts = [entry, ...vlansOf(entry)];
  const addresses = parts.flatMap((part) => [
    valueAt(part, "addresses"),
    valueAt(part, "vip", "ip"),
  ]);
  return {
    name: String(valueAt(entry, "interface") ?? JSON.stringify(valueAt(entry, "deviceSelector"))),
    addresses: stringsIn(addresses).map(addressOfCidr),
    usesDhcp: parts.some((part) => valueAt(part, "dhcp")),
  };
}

function resolveLegacy(entry: unknown, links: readonly NetworkLink[], resolve: Resolver): Resolved {
  const select = (selector: unknown) => selectLegacy(selector, links);
  const selector = valueAt(entry, "deviceSelector");
  if (selector) return select(selector);
  if (!isLogical(entry)) return resolve(String(valueAt(entry, "interface")));
  const names = [...listAt(entry, "bond", "interfaces"), ...listAt(entry, "bridge", "interfaces")];
  const selected = listAt(entry, "bond", "deviceSelectors").map(select);
  return anyOf([...names.map((name) => resolve(String(name))), ...selected]);
}

function selectLegacy(selector: unknown, links: readonly NetworkLink[]): Resolved {
  if (!isMapping(selector)) return unknown;
  const { physical, ...patterns } = selector;
  // It may mean a link that the config creates.
  if (physical === false) return unknown;
  const matches = (link: NetworkLink) =>
    (!physical || isPhysical(link)) &&
    Object.entries(patterns).every(([key, pattern]) =>
      matchesWildcard(
        String(pattern).toLowerCase(),
        String(valueAt(link, key) ?? "").toLowerCase(),
      ),
    );
  return resolvedTo(links.filter(matches), JSON.stringify(selector));
}

/**
 * Lists the legacy bonds that would take their own VLAN as a member, because it inherits the MAC
 * address that they select.
 *
 * @see https://github.com/siderolabs/talos/issues/7331
 */
export function findBondsOfOwnVlan(config: string): string[] {
  const byCurrentMac = (selector: unknown) =>
    isMapping(selector) && Object.keys(selector).join() === "hardwareAddr";
  return readAll(documentsIn(config), "legacyLinks")
    .filter((entry) => vlansOf(entry).length > 0)
    .filter((entry) => listAt(entry, "bond", "deviceSelectors").some(byCurrentMac))
    .map((entry) => String(valueAt(entry, "interface")));
}
