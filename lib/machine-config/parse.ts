/** Parses and compares machine configs, and classifies their differences. */
import { isDeepStrictEqual } from "node:util";
import { type Document, parseAllDocuments, visit } from "yaml";
import { type Difference, diffTrees } from "../util/diff.ts";
import { minorOf } from "../util/versions.ts";
import { isMapping, valueAt } from "../util/yaml.ts";
import { withoutUnsetFields } from "./empty-values.ts";
import liveChanges from "./live-changes.json" with { type: "json" };

/** A machine config's documents by `kind` or `kind name`. The v1alpha1 document has the key "". */
export type Documents = ReadonlyMap<string, unknown>;

/** A value in which two machine configs differ. Outside v1alpha1, `path` starts with the kind. */
export interface Change extends Difference {
  /** The document's name, if it has one. */
  readonly name?: string;
}

const maxCacheEntries = 4096;
const cachedChanges = new WeakMap<Documents, WeakMap<Documents, readonly Change[]>>();

/**
 * Lists the differences between two machine configs, ignoring how they are encoded.
 * A list, or a document that is added or removed, is one change.
 */
export function changesBetween(before: string, after: string): Change[] {
  if (before === after) return [];
  const [old, wanted] = [documentsIn(before), documentsIn(after)];
  const byTarget = cachedChanges.get(old) ?? new WeakMap<Documents, readonly Change[]>();
  const changes = byTarget.get(wanted) ?? diffDocuments(old, wanted);
  cachedChanges.set(old, byTarget.set(wanted, changes));
  return [...changes];
}

function diffDocuments(old: Documents, wanted: Documents): Change[] {
  return [...new Set([...old.keys(), ...wanted.keys()])].flatMap((id) => {
    const [before, after] = [old.get(id), wanted.get(id)];
    if (before === after) return [];
    if (id === "") return diffTrees(before, after);

    const [kind = ""] = id.split(" ");
    const name = id.slice(kind.length + 1);
    const changes =
      before && after ? diffTrees(before, after, [kind]) : [{ path: [kind], before, after }];
    return name ? changes.map((change) => ({ ...change, name })) : changes;
  });
}

function memoize<Key, Value>(compute: (key: Key) => Value): (key: Key) => Value {
  const cache = new Map<Key, Value>();
  return (key) => {
    if (cache.size >= maxCacheEntries) cache.clear();
    if (!cache.has(key)) cache.set(key, compute(key));
    return cache.get(key) as Value;
  };
}

/** Parses and normalizes a machine config. The result is cached, so callers must not modify it. */
export const documentsIn = memoize((config: string) => normalizeDocuments(rawDocumentsIn(config)));

const normalizeLegacy = memoize((content: unknown) => withoutUnsetFields(content));

/** Removes the empty values that mean nothing to Talos. */
export function normalizeDocuments(documents: Documents): Documents {
  return new Map(
    [...documents].map(([id, content]) => [id, id === "" ? normalizeLegacy(content) : content]),
  );
}

/** Parses a machine config's documents as they are written. Callers must not modify them. */
export function rawDocumentsIn(config: string): Documents {
  // Nodes have most documents in common, so each distinct one is parsed only once.
  const documents = config.split(/(?<=\n)---\n/).flatMap(parseChunk);
  return new Map(documents.filter(isMapping).map((content) => [documentId(content), content]));
}

/** Returns a document's key in {@link Documents}. */
export const documentId = ({ kind, name }: { kind?: unknown; name?: unknown }) =>
  [kind, name].filter((part) => typeof part === "string").join(" ");

const parseChunk = memoize((text: string): unknown[] =>
  (parseAllDocuments(text, { logLevel: "silent" }) as Document[]).map((document) => {
    visit(document, {
      Scalar(_, node) {
        // Go leaves strings unquoted that JavaScript reads as numbers, such as 2239E6723512.
        if (typeof node.value === "number" && Math.abs(node.value) > Number.MAX_SAFE_INTEGER)
          node.value = node.source;
      },
    });
    return document.toJS();
  }),
);

/**
 * Returns the value at the first of several dotted paths that is set in a machine config.
 *
 * @param paths - Each is in the v1alpha1 document (`machine.type`), or starts with a document's
 *   kind and optional name (`VolumeConfig STATE.encryption`).
 */
export function settingAt(documents: Documents, paths: readonly string[]): unknown {
  for (const path of paths) {
    const [first = "", ...rest] = path.split(".");
    const isDocument = /^[A-Z]/.test(first);
    const value = isDocument
      ? valueAt(documents.get(first), ...rest)
      : valueAt(documents.get(""), first, ...rest);
    if (value !== undefined) return value;
  }
  return undefined;
}

/** Whether a machine config uses the Kubernetes documents that Talos 1.14 introduced. */
export const usesKubeDocuments = (machineConfig: string) =>
  documentsIn(machineConfig).has("KubeClusterConfig");

/** Returns a machine config's role. The legacy type `init` counts as control plane. */
export const roleIn = (machineConfig: string): Role =>
  settingAt(documentsIn(machineConfig), ["machine.type"]) === "worker" ? "worker" : "controlplane";

/** Returns the URL of the Kubernetes API in a machine config. */
export const endpointIn = (machineConfig: string) =>
  settingAt(documentsIn(machineConfig), [
    "cluster.controlPlane.endpoint",
    "KubeClusterConfig.endpoint",
  ]) as string | undefined;

/** Returns the changed paths, cut to three keys. Values are left out: any may be a secret. */
export function changedPathsOf(changes: readonly Change[]): string[] {
  return [...new Set(changes.map(({ path }) => path.slice(0, 3).join(".")))];
}

/** A setting that Talos reads only at boot. */
interface RebootRule {
  /** A dotted path, in which `*` matches any key. */
  readonly at: string;
  /** `added` if additions take effect immediately. */
  readonly unless?: string;
  /** The last Talos minor version to which the rule applies. */
  readonly until?: string;
}

/**
 * Returns the changes that take effect only after a reboot. Talos 1.14 accepts every change without
 * reporting which those are. Older versions refuse live changes that are not on their allowlist.
 */
export function changesNeedingReboot(changes: readonly Change[], talosVersion: string): Change[] {
  const acceptsEveryChange = minorOf(talosVersion) >= minorOf("v1.14");
  const rules = (liveChanges.readAtBoot.rules as readonly RebootRule[]).filter(
    ({ until }) => !until || minorOf(talosVersion) <= minorOf(until),
  );
  return changes.filter((change) => {
    const { path } = change;
    const rule = rules.find(
      ({ at }) => covers(at, path) || (path.length === 1 && at.startsWith(`${path[0]}.`)),
    );
    if (rule) return requiresReboot(rule, change);
    const isDocument = /^[A-Z]/.test(path[0] ?? "");
    return (
      !isDocument &&
      !acceptsEveryChange &&
      !liveChanges.appliedLive.paths.some((pattern) => covers(pattern, path))
    );
  });
}

/** Whether only the installer reads the changed setting, so that a running node is unaffected. */
export const isForInstallation = ({ path }: Change) =>
  /^(machine\.install|UnattendedInstallConfig)\b/.test(path.join("."));

/** Whether the changes neither restart a service nor touch the network. */
export function restartsNothing(changes: readonly Change[]): boolean {
  return changes.every(({ path }) =>
    liveChanges.nonDisruptive.paths.some((pattern) => covers(pattern, path)),
  );
}

/** Whether a path is at or below a dotted pattern, in which `*` matches any key. */
function covers(pattern: string, path: readonly string[]): boolean {
  // Most patterns are ruled out without splitting them. None has `*` in its first two keys.
  const [first = "", second = ""] = path;
  if (
    !pattern.startsWith(first) ||
    (pattern !== first && !pattern.startsWith(second, first.length + 1))
  )
    return false;
  return pattern
    .split(".")
    .every((key, i) => (key === "*" ? path[i] !== undefined : key === path[i]));
}

function requiresReboot({ at, unless }: RebootRule, { path, before, after }: Change): boolean {
  const [, part = ""] = at.split(".");
  // A whole document was added or removed, so compare only the rule's part of it.
  if (at.split(".").length > path.length) {
    const partOf = (content: unknown) => (isMapping(content) ? content[part] : undefined);
    return !isDeepStrictEqual(partOf(before), partOf(after));
  }
  if (unless !== "added") return true;
  if (before === undefined) return false;
  if (!Array.isArray(before) || !Array.isArray(after)) return true;
  return before.some((old) => !after.some((item) => isDeepStrictEqual(old, item)));
}

/** Whether a node runs etcd and the Kubernetes control plane. */
export type Role = "controlplane" | "worker";
