/**
 * Computes the patch that gives a worker's Node its declared labels and taints.
 *
 * Talos updates a worker's Node with the kubelet's credentials, in one request. NodeRestriction
 * refuses it if it changes a taint or a restricted label, so an administrator has to make that
 * change. Talos's annotations record which keys came from the machine config.
 */

import { documentsIn } from "./parse.ts";
import { readSetting } from "./read.ts";

type Values = Readonly<Record<string, string>>;

interface Taint {
  readonly key: string;
  readonly value?: string;
  readonly effect: string;
}

/** The parts of a Kubernetes Node that are compared with the machine config. */
export interface NodeObject {
  readonly metadata: {
    readonly resourceVersion?: string;
    readonly labels?: Values;
    readonly annotations?: Values;
  };
  readonly spec?: { readonly taints?: readonly Taint[] };
}

const ownedLabels = "talos.dev/owned-labels";
const ownedTaints = "talos.dev/owned-taints";

/**
 * The JSON merge patch that gives a worker its declared labels and taints and removes those that
 * were declared before, or undefined if the Node matches. Apply it once the config is active. Not
 * for control plane nodes, where Talos owns further labels and taints.
 */
export function nodeMetadataPatch(machineConfig: string, node: NodeObject): object | undefined {
  const declared = declaredMetadata(machineConfig);
  const labels = changedLabels(declared.labels, node);
  const taints = changedTaints(declared.taints, node);
  if (!labels && !taints) return undefined;

  const extensionLabels = ownedKeys(node, ownedLabels).filter(isExtensionLabel);
  const annotations = {
    [ownedLabels]: encodeKeys([...declared.labels.keys(), ...extensionLabels]),
    [ownedTaints]: encodeKeys([...declared.taints.keys()]),
  };
  if (!taints) return { metadata: { labels, annotations } };

  // A merge patch replaces the whole list, so it must fail if someone else has changed the Node.
  const { resourceVersion } = node.metadata;
  return { metadata: { resourceVersion, labels, annotations }, spec: { taints } };
}

function changedLabels(declared: Map<string, string>, node: NodeObject): object | undefined {
  const current = node.metadata.labels ?? {};
  const changed = [...declared].filter(([key, value]) => current[key] !== value);
  const removed = ownedKeys(node, ownedLabels)
    .filter((key) => key in current && !declared.has(key) && !isExtensionLabel(key))
    .map((key) => [key, null]);
  const entries = [...changed, ...removed];
  return entries.length > 0 ? Object.fromEntries(entries) : undefined;
}

function changedTaints(declared: Map<string, string>, node: NodeObject): Taint[] | undefined {
  const current = node.spec?.taints ?? [];
  const owned = ownedKeys(node, ownedTaints);
  let taints = current.filter(({ key }) => declared.has(key) || !owned.includes(key));
  for (const [key, text] of declared)
    taints = withTaint(taints, parseTaint(key, text), owned.includes(key));

  const isSame =
    taints.length === current.length && taints.every((taint, i) => taint === current[i]);
  return isSame ? undefined : taints;
}

/**
 * Returns the taints with `wanted` added or updated. A taint key may occur once per effect, and
 * Talos compares only the key's last occurrence.
 */
function withTaint(taints: Taint[], wanted: Taint, isOwned: boolean): Taint[] {
  const sameKey = taints.filter(({ key }) => key === wanted.key);
  const last = sameKey.at(-1);
  if (last?.effect === wanted.effect && (last.value || undefined) === wanted.value) return taints;

  const sameEffect = sameKey.find(({ effect }) => effect === wanted.effect);
  const replaced = sameEffect ?? (isOwned ? last : undefined);
  return [...taints.filter((taint) => taint !== replaced), wanted];
}

/** Parses "value:Effect" or "Effect". */
function parseTaint(key: string, text: string): Taint {
  const colon = text.indexOf(":");
  const effect = text.slice(colon + 1);
  return colon > 0 ? { key, value: text.slice(0, colon), effect } : { key, effect };
}

/** Whether Talos derives a label from the installed extensions, and not from the machine config. */
function isExtensionLabel(key: string): boolean {
  return key.startsWith("extensions.talos.dev/");
}

/**
 * Returns the label or taint keys listed in one of Talos's ownership annotations. A malformed
 * annotation gives an empty list, so that nothing is removed because of it.
 */
function ownedKeys(node: NodeObject, annotation: string): string[] {
  try {
    const keys: unknown = JSON.parse(node.metadata.annotations?.[annotation] ?? "[]");
    return Array.isArray(keys) ? keys.map(String) : [];
  } catch {
    return [];
  }
}

function encodeKeys(keys: readonly string[]): string | null {
  return keys.length > 0 ? JSON.stringify([...new Set(keys)].sort()) : null;
}

function declaredMetadata(machineConfig: string) {
  const read = (name: "nodeLabels" | "nodeTaints") => {
    const values = readSetting(documentsIn(machineConfig), name);
    return new Map(Object.entries(values ?? {}).map(([key, value]) => [key, String(value ?? "")]));
  };
  return { labels: read("nodeLabels"), taints: read("nodeTaints") };
}
