/**
 * The history of a stack that another stack follows: which files and versions it has passed or has
 * failed with, and when. The rules say what that history shows about a change.
 */

import { isDeepStrictEqual } from "node:util";
import { brotliCompressSync, brotliDecompressSync, constants } from "node:zlib";
import semver from "semver";
import { z } from "zod";
import { parseJson } from "../../util/stored.ts";

const byName = z.record(z.string(), z.string());

const entrySchema = z.object({
  /** The digest of each file. Absent if only a version is known. */
  files: byName.optional(),
  /** For each file that has ever changed, the digest that it had before. "" if it was absent. */
  replaced: byName.optional(),
  /** By `Talos`, `Kubernetes` or `<namespace>/<release>`. */
  versions: z.record(z.string(), z.array(z.string())),
  /**
   * Pulumi stores nothing for a step that fails, so a run is `failed` from its start until it has
   * passed. A job that keeps to maintenance windows may have `stopped` for one instead. `unfinished`
   * is the last run while Pulumi's state has an operation in progress.
   */
  outcome: z.enum(["passed", "failed", "stopped", "unfinished"]),
  /**
   * When the run passed, or else when it began, in seconds since the Unix epoch. A plan cannot know
   * when its run will pass, so that entry has no time, and gets the one at which it was stored.
   */
  time: z.number().optional(),
  /** Counts the runs that have begun to change the cluster. */
  run: z.number().default(0),
});
/** One run, or several runs that have passed with the same files and versions. */
export type Entry = z.infer<typeof entrySchema>;
/** A stack's entries, oldest first. */
export type History = readonly Entry[];

/** Packs entries into one string, which Pulumi's diff does not spell out. */
export function packHistory(history: History): string {
  // Entries repeat each other, at a greater distance than deflate looks back.
  const params = { [constants.BROTLI_PARAM_QUALITY]: 5 };
  return brotliCompressSync(JSON.stringify(history), { params }).toString("base64");
}

/** Returns undefined if the text is damaged. */
export function unpackHistory(packed: string): Entry[] | undefined {
  try {
    const json = brotliDecompressSync(Buffer.from(packed, "base64")).toString();
    return z.array(entrySchema).parse(parseJson(json));
  } catch {
    return undefined;
  }
}

/** The schema of a result of `packHistory`. */
export const packedHistory = z.string().refine((packed) => unpackHistory(packed));

/** Whether two runs had the same files and versions. */
export const isSameState = (a: Entry, b: Entry | undefined) =>
  isDeepStrictEqual([a.files, a.versions], [b?.files, b?.versions]);

/** A file's content, where "" is a deleted file. */
export interface FileItem {
  readonly file: string;
  readonly digest: string;
}
/** A file's content, or a version. */
export type Item = FileItem | { readonly name: string; readonly version: string };

/** Why a stack's history does not vouch for an item. */
export type Doubt = { readonly item: Item } & (
  | {
      readonly reason:
        | "not applied"
        | "not together"
        | "untimed"
        | "gone back"
        | Exclude<Entry["outcome"], "passed">;
    }
  /** The stack has passed the item only while `files` had other contents. */
  | { readonly reason: "other files"; readonly files: readonly string[] }
  /** `isCurrent` if the stack still runs the item, so that waiting helps. */
  | { readonly reason: "too briefly"; readonly seconds: number; readonly isCurrent: boolean }
);

/** For how long a stack must have run a change. Both fields are in seconds. */
export interface Soak {
  readonly seconds: number;
  readonly now: number;
}

/**
 * Returns no doubts if one run has passed with all of these items, the stack has since neither
 * failed with one of them nor gone back from one, and it has run them for long enough.
 *
 * @param shared - All shared files of the checkout. An item may work only with one content of
 *   another file, so the run that has passed must have had those too.
 */
export function listDoubts(
  history: History,
  items: readonly Item[],
  soak: Soak,
  shared: readonly FileItem[] = [],
): Doubt[] {
  if (items.length === 0) return [];
  const passes = listStandingPasses(history, items);
  const lastPass = passes.at(-1);
  if (lastPass === undefined) {
    const own = items.filter((item) => listStandingPasses(history, [item]).length === 0);
    return own.length > 0
      ? own.map((item) => ({ item, reason: explain(history, item) }))
      : items.map((item) => ({ item, reason: "not together" }));
  }

  const hasAll = (entry: Entry | undefined) => items.every((item) => has(entry, item));
  const differingAt = (index: number) => listDiffering(history, index, items, shared);
  const whole = passes.find((index) => differingAt(index).length === 0);
  if (whole === undefined) {
    const same = history.findLast((it) => hasAll(it) && shared.every((file) => has(it, file)));
    const reason = same?.outcome ?? "passed";
    return items.map((item) =>
      reason === "passed"
        ? { item, reason: "other files", files: differingAt(lastPass) }
        : { item, reason },
    );
  }

  // A deleted file was also absent before it was added, and that time does not count.
  const lastWithout = history.slice(0, whole).findLastIndex((it) => hasPassed(it) && !hasAll(it));
  const first = passes.find((index) => index > lastWithout) ?? whole;
  const timeOf = (index: number) => history[index]?.time ?? soak.now;
  const seconds = history.reduce(
    (sum, entry, index) =>
      index >= first && hasAll(entry) ? sum + Math.max(0, timeOf(index + 1) - timeOf(index)) : sum,
    0,
  );
  if (seconds >= soak.seconds) return [];
  if (history[first]?.time === undefined) return items.map((item) => ({ item, reason: "untimed" }));
  const isCurrent = hasAll(history.at(-1));
  return items.map((item) => ({ item, reason: "too briefly", seconds, isCurrent }));
}

const hasPassed = ({ outcome }: Entry) => outcome === "passed";

function has(entry: Entry | undefined, item: Item): boolean {
  if ("version" in item) return entry?.versions[item.name]?.includes(item.version) ?? false;
  return entry?.files !== undefined && (entry.files[item.file] ?? "") === item.digest;
}

/** Lists the indexes of the passes with all items that nothing has called into question. */
function listStandingPasses(history: History, items: readonly Item[]): number[] {
  const lastFailure = Math.max(...items.map((item) => findLastFailure(history, item)));
  const stands = (entry: Entry, index: number) =>
    index > lastFailure &&
    hasPassed(entry) &&
    items.every((item) => has(entry, item) && !hasGoneBack(history, index, item));
  return history.flatMap((entry, index) => (stands(entry, index) ? index : []));
}

/**
 * Lists the shared files that had other contents in one pass. A content that has never passed does
 * not count: it is a hotfix, which must not hold back everything else. A stack may take a version
 * later than its files, so for a version only the contents that the pass had left behind count.
 */
function listDiffering(
  history: History,
  index: number,
  items: readonly Item[],
  shared: readonly FileItem[],
): string[] {
  const pass = history[index];
  const [upToPass, later] = [history.slice(0, index + 1), history.slice(index + 1)];
  const isVersion = items.some((item) => "version" in item);
  const counts = (item: FileItem) => {
    const wasEarlier = upToPass.some(
      (entry) =>
        hasPassed(entry) && (has(entry, item) || entry.replaced?.[item.file] === item.digest),
    );
    const isLater = later.some((entry) => hasPassed(entry) && has(entry, item));
    return isVersion ? wasEarlier && !isLater : wasEarlier || isLater;
  };
  return shared
    .filter((item) => pass?.files && !has(pass, item) && counts(item))
    .map(({ file }) => file);
}

/**
 * Returns the index of the last run that has failed with an item, or -1. A run fails with what it
 * brings. If it brings nothing new, as a repair does, it fails with everything that the stack runs.
 */
function findLastFailure(history: History, item: Item): number {
  return history.findLastIndex((entry, index) => {
    if (hasPassed(entry) || !has(entry, item)) return false;
    const before = history.slice(0, index).findLast(hasPassed);
    return !has(before, item) || isSameState(entry, before);
  });
}

/** Whether a pass after this index has a lower version, or content that the file had before. */
function hasGoneBack(history: History, index: number, item: Item): boolean {
  const later = history.slice(index + 1).filter(hasPassed);
  if ("version" in item) {
    const isLower = (other: string) =>
      Boolean(semver.valid(other) && semver.valid(item.version) && semver.lt(other, item.version));
    return later.some(({ versions }) => versions[item.name]?.every(isLower));
  }
  const earlier = history
    .slice(0, index + 1)
    .filter(hasPassed)
    .flatMap(({ files, replaced }) => [files && (files[item.file] ?? ""), replaced?.[item.file]]);
  return later.some(
    (entry) => !has(entry, item) && earlier.includes(entry.files?.[item.file] ?? ""),
  );
}

function explain(
  history: History,
  item: Item,
): Exclude<Doubt["reason"], "too briefly" | "other files"> {
  const lastPass = history.findLastIndex((entry) => hasPassed(entry) && has(entry, item));
  const lastFailure = findLastFailure(history, item);
  const outcome = lastFailure > lastPass ? history[lastFailure]?.outcome : undefined;
  if (outcome && outcome !== "passed") return outcome;
  return lastPass >= 0 ? "gone back" : "not applied";
}
