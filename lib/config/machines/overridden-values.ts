/**
 * Finds the values of a later directory in `phoebe:patches` that an earlier directory overrides.
 * Patches are merged by folder and file name, whichever directory they are in. So a shared patch
 * could otherwise beat a stack's own, only because of its name.
 */

import { isDeepStrictEqual } from "node:util";
import { isWithin, pathOf } from "../../machine-config/lookup.ts";
import { documentId } from "../../machine-config/parse.ts";
import { kindInKey } from "../../machine-config/read.ts";
import type { Problem } from "../../util/config-error.ts";
import { isInside } from "../../util/git.ts";
import { isMapping, valueAt } from "../../util/values.ts";

/** Starts each comment that the import writes, to tell it from the user's. */
export const generatedTag = "[import]";

interface PatchFile {
  readonly file: string;
  readonly text: string;
  readonly documents: readonly unknown[];
}

/** A value that a patch sets or deletes. */
interface Write {
  readonly file: string;
  /** The index of the file's directory in `phoebe:patches`. */
  readonly rank: number;
  /** The document's kind and name, and the keys below them. */
  readonly path: readonly string[];
  /** Undefined for a deletion. */
  readonly value: unknown;
}

/** Whether Talos replaces a list in a merge. It appends to all others. */
function isReplaced([id = "", ...keys]: readonly string[]): boolean {
  const path = id ? [kindInKey(id), ...keys] : keys;
  const names = ["podSubnets", "serviceSubnets", "replacedLists"] as const;
  return names.some((name) => isWithin(path, name));
}

/** The keys by which Talos merges the items of a list. */
const itemKeys = ["interface", "deviceSelector", "vlanId"];

function valuesIn(value: unknown, path: readonly string[]): Pick<Write, "path" | "value">[] {
  if (value === null) return [];
  if (valueAt(value, "$patch") === "delete") return [{ path, value: undefined }];
  if (isMapping(value))
    return Object.entries(value).flatMap(([key, child]) => valuesIn(child, [...path, key]));
  if (!Array.isArray(value) || isReplaced(path)) return [{ path, value }];
  return value.flatMap((item) => {
    const id = itemKeys.map((key) => valueAt(item, key)).find((each) => each !== undefined);
    return id === undefined ? [] : valuesIn(item, [...path, JSON.stringify(id)]);
  });
}

function writesOf({ file, text, documents }: PatchFile, directories: readonly string[]): Write[] {
  // The import's clear.yaml and forms.yaml only prepare for the patches that follow them.
  if (text.startsWith(`# ${generatedTag}`)) return [];
  const rank = directories.findLastIndex((directory) => isInside(directory, file));
  return documents
    .filter(isMapping)
    .flatMap(({ apiVersion: _, kind, name, ...content }) =>
      valuesIn(content, [documentId({ kind, name })]),
    )
    .map((write) => ({ ...write, file, rank }));
}

const keyOf = (path: readonly string[]) => JSON.stringify(path);
const withParents = (path: readonly string[]) =>
  path.map((_, index) => keyOf(path.slice(0, index + 1)));

/** Returns the path of a kernel parameter in its document, which Talos prefers to the legacy key. */
function preferredPathOf(path: readonly string[]): string[] | undefined {
  const parent = path.slice(1, -1).join(".");
  const name = (["sysctls", "sysfs"] as const).find((each) => pathOf(each, "legacy") === parent);
  return name && [...pathOf(name, "document").split("."), ...path.slice(-1)];
}

/**
 * Reports each value that does not end up as the last directory that sets it says.
 *
 * @param patches - One node's patches, in merge order.
 */
export function findOverriddenValues(
  patches: readonly PatchFile[],
  directories: readonly string[],
): Problem[] {
  if (directories.length < 2) return [];
  const writes = patches.flatMap((patch) => writesOf(patch, directories));
  const last = new Map(writes.map(({ path }, index) => [keyOf(path), index]));
  const intended = new Map<string, Write>();
  for (const write of writes) {
    if (write.rank >= (intended.get(keyOf(write.path))?.rank ?? 0))
      intended.set(keyOf(write.path), write);
  }
  // The deletion of a parent also removes the value.
  const lastWriteTo = (path: readonly string[]) =>
    writes[Math.max(-1, ...withParents(path).map((key) => last.get(key) ?? -1))];
  return [...intended.values()].flatMap(({ file, rank, path, value }) => {
    const preferred = value === undefined ? undefined : lastWriteTo(preferredPathOf(path) ?? []);
    const losesToDocument = preferred?.value !== undefined;
    const winner = (losesToDocument ? preferred : lastWriteTo(path)) as Write;
    // Talos reads 1 and "1" alike wherever it expects a string.
    const isSame =
      isDeepStrictEqual(winner.value, value) ||
      (typeof value !== "object" && String(winner.value) === String(value));
    if (winner.rank >= rank || isSame) return [];
    const setting = path.filter(Boolean).join(".");
    const detail = losesToDocument
      ? `${winner.file} overrides ${setting}, because Talos prefers a ${winner.path[0]}. ` +
        "Use that kind of document in both files"
      : `${winner.file} is applied later, and overrides ${setting}. ` +
        "Move or rename one of the two files, so that the later directory's patch comes last";
    return { path: file, detail };
  });
}
