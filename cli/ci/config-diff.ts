/** Condenses the output of `phoebe render --diff`, in which most changes repeat for each node. */
import { pluralize } from "../../lib/util/strings.ts";

/** One node's part of the diff. */
interface NodeDiff {
  /** `<stack>/<hostname>` */
  readonly name: string;
  readonly oldName: string;
  change: "changed" | "added" | "removed";
  /** The lines of each hunk. The first is its `@@` line. */
  readonly hunks: string[][];
}

const changeByHeader = new Map<string, NodeDiff["change"]>([
  ["new file", "added"],
  ["deleted file", "removed"],
]);

const isChange = (line: string) => /^[-+]/.test(line);

/** @returns `notes` has the lines that are not part of a diff, such as warnings. */
function parse(output: string): { nodes: NodeDiff[]; notes: string[] } {
  const nodes: NodeDiff[] = [];
  const notes: string[] = [];
  for (const line of output.split("\n")) {
    const [, oldName = "", name] =
      /^diff --git \w+\/(\S+)\.yaml \w+\/(\S+)\.yaml$/.exec(line) ?? [];
    const node = nodes.at(-1);
    const hunk = node?.hunks.at(-1);
    if (name) nodes.push({ name, oldName, change: "changed", hunks: [] });
    else if (node && line.startsWith("@@")) node.hunks.push([line]);
    else if (hunk && /^[-+ ]/.test(line)) hunk.push(line);
    else if (!node || hunk) notes.push(line);
    else node.change = changeByHeader.get(line.replace(/ mode \d+$/, "")) ?? node.change;
  }
  return { nodes, notes: notes.filter(Boolean) };
}

/** Returns the top-level key above a hunk, which git appends to its `@@` line. */
const headingOf = ([header = ""]: readonly string[]) => header.replace(/^@@.*?@@ ?/, "");

/**
 * Identifies a hunk by its changed lines and the keys that contain them. The rest of its context
 * differs between nodes that get the same change.
 */
function identify(hunk: readonly string[]): string {
  const kept: string[] = [];
  let depth = 0;
  for (const line of hunk.slice(1).reverse()) {
    const indent = line.slice(1).search(/\S|$/);
    if (!isChange(line) && indent >= depth) continue;
    kept.push(line);
    depth = indent;
  }
  return [...kept, depth > 0 ? headingOf(hunk) : ""].join("\n");
}

/** Returns each distinct hunk once, with the nodes that have it. */
function distinctHunks(nodes: readonly NodeDiff[]): { lines: string[]; names: string[] }[] {
  const found = new Map<string, { lines: string[]; names: string[] }>();
  for (const { name, hunks } of nodes) {
    // Equal hunks of one node are in different places, so each of them counts.
    const seen = new Map<string, number>();
    for (const lines of hunks) {
      const identity = identify(lines);
      seen.set(identity, (seen.get(identity) ?? 0) + 1);
      const key = `${seen.get(identity)} ${identity}`;
      const entry = found.get(key) ?? { lines, names: [] };
      entry.names.push(name);
      found.set(key, entry);
    }
  }
  return [...found.values()];
}

function formatHunk(hunk: readonly string[]): string[] {
  const isNested = /^.\s/.test(hunk[1] ?? "");
  const heading = isNested && headingOf(hunk) ? [` ${headingOf(hunk)}`] : [];
  const end = hunk.findLastIndex(isChange) + 2;
  // A schematic's ID would push the version after it out of view.
  const shorten = (line: string) => line.replace(/(?<=\/[0-9a-f]{12})[0-9a-f]{52}(?=:v)/, "…");
  return [...heading, " …", ...hunk.slice(1, end).map(shorten)];
}

/** Returns a diff that shows each change once, in the context of the first node that has it. */
export function groupDiff(output: string): string {
  const { nodes, notes } = parse(output);
  const renames = nodes
    .filter(({ name, oldName }) => name !== oldName)
    .map(({ name, oldName }) => `-${oldName}\n+${name}`);
  const groups = Map.groupBy(distinctHunks(nodes), ({ names }) => names.join(", "));
  const diffs = [...groups].map(([names, hunks]) =>
    [`@@ ${names} @@`, ...hunks.flatMap(({ lines }) => formatHunk(lines))].join("\n"),
  );
  return [notes.join("\n"), ...renames, ...diffs].filter(Boolean).join("\n\n");
}

/** The version has only characters that mean nothing in Markdown. */
const imageLine = /^[-+] *image: (\S+):v(\d{1,3}\.\d{1,3}\.\d{1,3}(?:-[a-z]{1,5}\.\d{1,3})?)$/;
const products = [
  ["Talos", /installer(-secureboot)?(\/[0-9a-f]{64})?$/],
  ["Kubernetes", /\/(kubelet|kube-(apiserver|controller-manager|scheduler|proxy))$/],
] as const;

/** Describes adjacent changed lines, if they change nothing but a product's version. */
function describeUpgrade(lines: readonly string[]): string | undefined {
  if (lines.map((line) => line[0]).join("") !== "-+") return undefined;
  const [before, after] = lines.map((line) => imageLine.exec(line));
  if (!before || !after || before[1] !== after[1]) return undefined;
  const [product] = products.find(([, image]) => image.test(before[1] as string)) ?? [];
  return product && `${product} ${before[2]} → ${after[2]}`;
}

/** Returns the runs of adjacent changed lines in a hunk. */
const editsOf = (hunk: readonly string[]) =>
  (hunk.join("\n").match(/(?<=\n)[-+][^\n]*(\n[-+][^\n]*)*/g) ?? []).map((run) => run.split("\n"));

/**
 * Summarizes a diff in phrases such as "Talos 1.14.7 → 1.14.8 on 4 nodes". They quote only version
 * numbers, so they are safe as Markdown. There are none if the output has no diff.
 */
export function summarizeDiff(output: string): string[] {
  const { nodes } = parse(output);
  const { changed = [], added = [], removed = [] } = Object.groupBy(nodes, (node) => node.change);
  const renamed = nodes.filter(({ name, oldName }) => name !== oldName);
  const edits = distinctHunks(changed).flatMap(({ lines, names }) =>
    editsOf(lines).map((edit) => ({ names, upgrade: describeUpgrade(edit) })),
  );
  const phrases = [...Map.groupBy(edits, ({ upgrade }) => upgrade)]
    .sort(([a], [b]) => Number(!a) - Number(!b))
    .map(([upgrade, group]) => {
      const count = new Set(group.flatMap(({ names }) => names)).size;
      return `${upgrade ?? pluralize(group.length, "config change")} on ${pluralize(count, "node")}`;
    });
  const membership = Object.entries({ added, removed, renamed })
    .filter(([, list]) => list.length > 0)
    .map(([verb, list]) => `${pluralize(list.length, "node")} ${verb}`);
  const shown = phrases.length > 4 ? [`${pluralize(changed.length, "node")} change`] : phrases;
  return [...shown, ...membership];
}
