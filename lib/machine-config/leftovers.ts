/**
 * Finds leftovers: settings that stay in effect after their removal, until the node reboots. Talos
 * writes such a setting while the config has it, and never restores the earlier value.
 *
 * @see link_spec.go and ethernet_spec.go in Talos's controllers/network, and kernel_module_spec.go
 *   and kernel_param_spec.go in controllers/runtime, etcfile.go and udev.go in controllers/files,
 *   and wireguard_spec.go in adapters/network
 */
import { hash } from "node:crypto";
import { diffTrees } from "../util/diff.ts";
import { stringsIn, valueAt } from "../util/values.ts";
import { isLogical, linkIdOf, listAt, nameIn } from "./links.ts";
import { pathOf } from "./lookup.ts";
import { osSettingsIn } from "./os-settings.ts";
import { documentsIn } from "./parse.ts";
import { type Documents, readAll, readByDocument } from "./read.ts";

/** A setting that outlives its removal. It has no value, so it can be shown and stored. */
export interface Leftover {
  /**
   * A link's field, such as `mtu`, or the ID of a kernel module or a parameter. A file, a udev rule
   * and a WireGuard peer's key are identified by a digest (`withDigest`).
   */
  readonly key: string;
  /** The link's name or alias, or a digest of its legacy selector. */
  readonly link?: string;
  /** Whether the config creates the link, so that the setting goes when the link is deleted. */
  readonly isCreated?: boolean;
}

const isSelected = (link: string) => link.startsWith("#");

/** Builds the key of a setting whose identity may be secret. */
const withDigest = (kind: string, id: unknown): string =>
  `${kind} #${hash("sha256", String(id)).slice(0, 8)}`;

function describeKey(key: string): string {
  const [kind = key] = key.split(" #");
  return kind === "file" ? `${pathOf("hostFiles", "document")}'s effect on /etc` : kind;
}

/** Such as `mtu of eth0, module zfs`. */
export const describeLeftovers = (leftovers: readonly Leftover[]) =>
  [
    ...new Set(
      leftovers.map(({ key, link }) =>
        link
          ? `${describeKey(key)} of ${isSelected(link) ? "a selected link" : link}`
          : describeKey(key),
      ),
    ),
  ].join(", ");

/** Lists the settings of `before` that stay in effect if `after` is applied without a reboot. */
export function findLeftovers(before: string, after: string): Leftover[] {
  return before === after ? [] : stillLeft(possibleLeftoversIn(before), before, after);
}

/** Lists the settings of a config that would stay in effect after their removal. */
export const possibleLeftoversIn = (config: string): Leftover[] =>
  lastingSettingsIn(config).flatMap(({ isDefault, ...setting }) => (isDefault ? [] : setting));

/** Selects the leftovers that an edit neither overwrites nor deletes together with their link. */
export function stillLeft(leftovers: readonly Leftover[], before: string, after: string) {
  if (leftovers.length === 0) return [];
  const [old, wanted] = [lastingSettingsIn(before), lastingSettingsIn(after)];
  const links = linksIn(documentsIn(after)).map(({ link }) => link);
  const added = wanted.filter((each) => each.link && !each.isCreated && !has(old, each));

  // Only the machine knows which link an alias or a selector means. So if a link's name gives way
  // to one of those, or the reverse, and the setting moves with it, assume that the link is the same.
  const isAlias = (config: string, link = "") =>
    [...readByDocument(documentsIn(config), "linkAliasSelectors").keys()]
      .map(nameIn)
      .some((alias) => alias === link || alias === link.replace(/\d+$/, "%d"));
  const isIndirect = (config: string, link = "") => isSelected(link) || isAlias(config, link);
  const hasMovedTo = (to: Leftover, from: Leftover) =>
    to.key === from.key &&
    (isIndirect(before, from.link) || isIndirect(after, to.link)) &&
    !(isAlias(after, from.link) && isAlias(after, to.link));

  // Talos deletes a WireGuard peer together with its key.
  const possibleKeys = wireguardPeersIn(documentsIn(after)).map(({ setting }) => setting);
  const isOfRemovedPeer = (each: Leftover) =>
    describeKey(each.key) === presharedKey && !has(possibleKeys, each);

  return leftovers.filter((each) => {
    if (has(wanted, each)) return false;
    if (isOfRemovedPeer(each)) return false;
    if (each.isCreated) return links.includes(each.link ?? "");
    return !added.some((to) => hasMovedTo(to, each));
  });
}

/** Whether a config gives any link another MTU than the usual one. */
export const setsMtu = (config: string) =>
  lastingSettingsIn(config).some(({ key, isDefault }) => key === "mtu" && !isDefault);

const has = (settings: readonly Leftover[], { key, link }: Leftover) =>
  settings.some((each) => each.key === key && each.link === link);

/** `isDefault` means that a reboot without the setting would give the same value. */
type LastingSetting = Leftover & { readonly isDefault?: boolean };

const linkFields = ["mtu", "multicast", "hardwareAddr", "adLACPActive"];
const ethernetFields = ["rings", "channels", "features", "wakeOnLan"];

/**
 * Talos restores a removed kernel parameter by writing back what it once read. The kernel refuses
 * that for a switch that works only one way, and for a file that reads like `always [madvise]`.
 */
const lastingParameter =
  /kernel.(modules|kexec_load)_disabled$|transparent_hugepage.*(enabled|(?<!khugepaged.)defrag)$|queue.scheduler$/;

function lastingSettingsIn(config: string): LastingSetting[] {
  const documents = documentsIn(config);
  const links = linksIn(documents);
  const mtuOf = (name: unknown) =>
    links.flatMap(({ link, fields }) => (link === name ? listAt(fields, "mtu") : []))[0];

  const ofLinks = links.flatMap(({ link, isCreated, fields, parent }) => {
    const isWireguard = valueAt(fields, "privateKey") ?? valueAt(fields, "wireguard");
    const defaults = {
      mtu: isWireguard ? 1420 : (mtuOf(parent) ?? 1500),
      adLACPActive: "on",
    };
    return [...linkFields, ...ethernetFields]
      .flatMap((field) => diffTrees(undefined, valueAt(fields, field), [field]))
      .filter(({ path, after }) => after !== null && !(path[0] === "mtu" && after === 0))
      .map(({ path, after }) => {
        const isDefault = after === valueAt(defaults, ...path);
        return { key: path.join("."), link, isCreated, isDefault };
      });
  });
  // A bond gives its MTU to a member, and the kernel undoes that when the member leaves.
  const ofMembers = readAll(documents, "bondMembers").map((member) => ({
    key: "mtu",
    link: linkIdOf(member),
    isDefault: true,
  }));
  const ofKernel = osSettingsIn(documents)
    .filter(({ kind, key }) => kind === "module" || lastingParameter.test(key))
    .map(({ id }) => ({ key: id }));
  // /etc is an overlay, so removing a file also hides a file of Talos or of an extension that it
  // had replaced. Nothing shows whether there is such a file. A document's name may be secret.
  const ofFiles = [...readByDocument(documents, "hostFiles").keys()].map((id) => ({
    key: withDigest("file", id),
  }));
  // udev runs the remaining rules again, which undoes nothing that a rule has written or started.
  const ofUdev = stringsIn(readAll(documents, "udevRuleTexts")).map((rule) => ({
    key: withDigest("udev rule", rule),
  }));
  // Talos sends the kernel no key for a peer that has none, which means "keep the present key".
  const ofPeers = wireguardPeersIn(documents).flatMap(({ setting, hasKey }) =>
    hasKey ? setting : [],
  );
  return [...ofLinks, ...ofMembers, ...ofKernel, ...ofFiles, ...ofUdev, ...ofPeers];
}

const presharedKey = "presharedKey";

/** Lists the WireGuard peers, each with the setting that its preshared key is or would be. */
function wireguardPeersIn(documents: Documents): { setting: Leftover; hasKey: boolean }[] {
  return linksIn(documents).flatMap(({ link, isCreated, fields }) =>
    listAt(fields, "peers").map((peer) => ({
      setting: { key: withDigest(presharedKey, valueAt(peer, "publicKey")), link, isCreated },
      hasKey: Boolean(valueAt(peer, presharedKey)),
    })),
  );
}

interface ConfiguredLink {
  readonly link: string;
  readonly isCreated: boolean;
  /** Its document, or its entry in the legacy list. */
  readonly fields: unknown;
  /** The link from which a VLAN inherits its MTU. */
  readonly parent?: string;
}

function linksIn(documents: Documents): ConfiguredLink[] {
  const created = readByDocument(documents, "createdLinks");
  const ids = [...readByDocument(documents, "configuredLinks").keys(), ...created.keys()];
  const ofDocuments = ids.map((id) => {
    const fields = documents.get(id);
    const [parent] = stringsIn(valueAt(fields, "parent"));
    return { link: nameIn(id), isCreated: created.has(id), fields, parent };
  });
  const legacy = readAll(documents, "legacyLinks")
    .filter((entry) => !valueAt(entry, "ignore"))
    .flatMap((entry) => {
      const link = linkIdOf(valueAt(entry, "interface") ?? valueAt(entry, "deviceSelector"));
      const vlans = listAt(entry, "vlans").map((fields) => ({
        link: `${link}.${valueAt(fields, "vlanId")}`,
        isCreated: true,
        fields,
        parent: link,
      }));
      return [{ link, isCreated: isLogical(entry), fields: entry }, ...vlans];
    });
  return [...ofDocuments, ...legacy];
}
