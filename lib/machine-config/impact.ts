/** What a difference between two machine configs means for a running node. */
import { createHash } from "node:crypto";
import { type Document, parseAllDocuments } from "yaml";
import { isMapping } from "../util/yaml.ts";
import {
  type Change,
  changesBetween,
  changesNeedingReboot,
  isForInstallation,
  restartsNothing,
} from "./parse.ts";

/** Classifies changes: they apply live, may restart services, or need a reboot on this Talos. */
export function modeOf(changes: readonly Change[], talosVersion: string): ConfigMode {
  if (changesNeedingReboot(changes, talosVersion).length > 0) return "reboot";
  return restartsNothing(changes) && !changes.some(canCutConnection) ? "live" : "restart";
}

/** Settings that restart something, but that the Talos API's connections do not depend on. */
const independentOfNetwork = [
  /^cluster\.(?!discovery)/,
  /^machine\.(kubelet|registries|nodeTaints|pods|time|controlPlane|seccompProfiles)\b/,
  /^(Kube(?!Span)|Registry|TimeSync|\w*VolumeConfig)/,
];

/** Whether a change may make the Talos API unreachable. True for unknown settings. */
function canCutConnection(change: Change): boolean {
  const path = change.path.join(".");
  if (/^(machine\.(sysctls|sysfs)|SysctlConfig|SysfsConfig)/.test(path)) {
    return /\bnet[./]/.test(JSON.stringify([path, change.before, change.after]));
  }
  return !restartsNothing([change]) && !independentOfNetwork.some((pattern) => pattern.test(path));
}

/** Whether an edit cannot affect the health of a node's services, for better or for worse. */
export function leavesServicesAlone(changes: readonly Change[]): boolean {
  return changes.every(
    (change) =>
      isForInstallation(change) ||
      change.path[0] === "UserVolumeConfig" ||
      (restartsNothing([change]) && !canCutConnection(change)),
  );
}

/** Whether the part of an edit that applies without a reboot needs Talos's try mode first. */
export function needsTry(changes: readonly Change[], talosVersion: string): boolean {
  const needingReboot = changesNeedingReboot(changes, talosVersion);
  return changes.some((change) => !needingReboot.includes(change) && canCutConnection(change));
}

/** The target config, with the changes that need a reboot left out. */
export function livePartOf(active: string, target: string, talosVersion: string): string {
  const [before, result] = [parseByName(active), parseByName(target)];

  for (const { path, name } of changesNeedingReboot(changesBetween(active, target), talosVersion)) {
    // A path starts with a document's kind, or with `machine` or `cluster` in the v1alpha1
    // document.
    const isSeparateDocument = /^[A-Z]/.test(path[0] as string);
    const id = isSeparateDocument ? documentId(path[0], name) : "";
    const [source, destination] = [before.get(id), result.get(id)];
    // Half of a setting may be invalid, so whole documents and sections are kept as they were.
    const section = path.slice(0, 2);
    if (!source) result.delete(id);
    else if (isSeparateDocument) result.set(id, source);
    else if (source.hasIn(section)) destination?.setIn(section, source.getIn(section, true));
    else destination?.deleteIn(section);
  }
  return [...result.values()]
    .map((document) => document.toString({ directives: false, lineWidth: 0 }))
    .join("---\n");
}

const documentId = (kind: unknown, name: unknown) => [kind, name].filter(Boolean).join(" ");

function parseByName(config: string): Map<string, Document> {
  // The failsafe schema leaves every scalar as it was written, such as the permissions 0o644.
  const documents = parseAllDocuments(config, {
    schema: "failsafe",
    logLevel: "silent",
  }) as Document[];
  return new Map(
    documents.map((document) => [documentId(document.get("kind"), document.get("name")), document]),
  );
}

const volumesAndKeys = [
  /^(\w*Volume\w*Config|machine\.(disks|systemDiskEncryption))\b/,
  /^(machine|cluster)\.(\w*(ca|CA|CAs)|serviceAccount|\w*[sS]ecret|token|etcd\.ca)\b/,
  /^(\w*CAConfig|KubeEtcdEncryptionConfig|KubeServiceAccountConfig|DiscoveryIdentityConfig)\b/,
];

/**
 * Selects the changes to protected settings: volumes, keys, CAs, and anything that needs a reboot.
 * If someone has changed these by hand, phoebe reverts them only with the user's consent.
 */
export function protectedChanges(changes: readonly Change[], talosVersion: string): Change[] {
  const needingReboot = changesNeedingReboot(changes, talosVersion);
  return changes.filter(
    (change) =>
      needingReboot.includes(change) ||
      volumesAndKeys.some((pattern) => pattern.test(change.path.join("."))),
  );
}

/**
 * Hashes the protected settings of a config. If a node's hash is one that phoebe recorded, any
 * difference in them is the user's edit; otherwise the node has drifted. The cluster's random
 * tokens are among the settings, so the hash does not help in guessing a weak secret.
 */
export function hashProtectedSettings(config: string): string {
  // Comparing with an empty config lists every setting. The hash must not depend on the node's
  // version. Talos 1.13 has the most reboot-only settings.
  const settings = protectedChanges(changesBetween(config, ""), "v1.13.0");
  // Sort the keys, so that their order in the YAML does not affect the hash.
  const sortKeys = (_: string, value: unknown) =>
    isMapping(value) ? Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)) : value;
  const lines = settings.map(({ path, name, before }) =>
    JSON.stringify([path, name, before], sortKeys),
  );
  return createHash("sha256").update(lines.sort().join("\n")).digest("hex").slice(0, 16);
}

/** The changes that affect a node that is already installed. */
export const effectiveChanges = (before: string, after: string) =>
  changesBetween(before, after).filter((change) => !isForInstallation(change));

/** What applying a config disrupts: nothing, some services, or the whole node. */
export type ConfigMode = "live" | "restart" | "reboot";
