/** Finds the settings of a machine config that came after a version of Talos. */

import { isMapping } from "../util/values.ts";
import { minorOf } from "../util/versions.ts";
import { factAbout, factsBelow, type KeyPath } from "./lookup.ts";
import { rawDocumentsIn } from "./parse.ts";
import { kindInKey } from "./read.ts";

/**
 * Lists the kinds and dotted paths that a version of Talos does not know. It neither accepts nor
 * boots with a config that has one, although a newer talosctl finds that config valid.
 */
export function findNewerSettings(config: string, talosVersion: string): string[] {
  const isNewer = (since: string | undefined) => !!since && minorOf(since) > minorOf(talosVersion);
  const find = (value: unknown, path: KeyPath): string[] => {
    if (isNewer(factAbout(path, "since"))) return [path.join(".")];
    if (!factsBelow(path, "since").some((fact) => isNewer(fact.value))) return [];
    if (Array.isArray(value)) return value.flatMap((item) => find(item, path));
    if (!isMapping(value)) return [];
    return Object.entries(value).flatMap(([key, child]) => find(child, [...path, key]));
  };
  const found = [...rawDocumentsIn(config)].flatMap(([id, content]) =>
    find(content, id ? [kindInKey(id)] : []),
  );
  return [...new Set(found)];
}

/** The first version of Talos that has deprecated keys in favor of documents. */
const firstWithSuccessors = "v1.14";

/**
 * Whether a warning of talosctl advises a document that a version of Talos lacks. talosctl may be
 * newer than the node, and does not know the node's version.
 */
export function advisesNewerDocument(warning: string, talosVersion: string): boolean {
  const [, advice] = /\bdeprecated\b.*?\buse (.*\bdocuments?\b.*)/.exec(warning) ?? [];
  if (!advice) return false;
  const kinds = advice.match(/\b[A-Z]\w+Config\b/g) ?? [];
  const versions = [
    firstWithSuccessors,
    ...kinds.flatMap((kind) => factAbout([kind], "since") ?? []),
  ];
  return versions.some((since) => minorOf(since) > minorOf(talosVersion));
}
