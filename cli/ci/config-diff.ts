/** Condenses the differences of the machine configs, most of which repeat for each node. */
import { pluralize } from "../../lib/util/strings.ts";
import { minorOf } from "../../lib/util/versions.ts";
import type { ConfigEdit, NodeDiff } from "../config-edits.ts";

/** An edit, and the nodes that get the edit. */
interface SharedEdit extends ConfigEdit {
  readonly names: string[];
}

/** Returns each distinct edit once. */
function distinctEdits(nodes: readonly NodeDiff[]): SharedEdit[] {
  const found = new Map<string, SharedEdit>();
  for (const { before, after, edits } of nodes) {
    // Equal edits of one node are in different places, so each of them counts.
    const seen = new Map<string, number>();
    for (const edit of edits) {
      const identity = JSON.stringify(edit);
      seen.set(identity, (seen.get(identity) ?? 0) + 1);
      const key = `${seen.get(identity)} ${identity}`;
      const shared = found.getOrInsert(key, { ...edit, names: [] });
      shared.names.push(after ?? before ?? "");
    }
  }
  return [...found.values()];
}

/** Formats an edit below its enclosing keys, except those that the previous edit has shown. */
function formatEdit({ parents, removed, added }: ConfigEdit, previous?: ConfigEdit): string[] {
  const firstNew = parents.findIndex((line, index) => line !== previous?.parents[index]);
  const heading = firstNew >= 0 ? parents.slice(firstNew) : previous ? ["…"] : [];
  // A schematic's ID would push the version after it out of view.
  const shorten = (line: string) => line.replace(/(?<=\/[0-9a-f]{12})[0-9a-f]{52}(?=:v)/, "…");
  return [
    ...heading.map((line) => ` ${line}`),
    ...removed.map((line) => `-${shorten(line)}`),
    ...added.map((line) => `+${shorten(line)}`),
  ];
}

const isRenamed = ({ before, after }: NodeDiff) => before && after && before !== after;

/** Returns a diff that shows each edit once, below the names of the nodes that get the edit. */
export function groupDiff(nodes: readonly NodeDiff[]): string {
  const renames = nodes.filter(isRenamed).map(({ before, after }) => `-${before}\n+${after}`);
  const groups = Map.groupBy(distinctEdits(nodes), ({ names }) => names.join(", "));
  const diffs = [...groups].map(([names, edits]) => {
    const lines = edits.flatMap((edit, index) => formatEdit(edit, edits[index - 1]));
    return [`@@ ${names} @@`, ...lines].join("\n");
  });
  return [...renames, ...diffs].join("\n\n") || "No machine config changes.";
}

/** The version has only characters that mean nothing in Markdown. */
const imageLine = /^ *image: (\S+):v(\d{1,3}\.\d{1,3}\.\d{1,3}(?:-[a-z]{1,5}\.\d{1,3})?)$/;
const products = [
  ["Talos", /installer(-secureboot)?(\/[0-9a-f]{64})?$/],
  ["Kubernetes", /\/(kubelet|kube-(apiserver|controller-manager|scheduler|proxy))$/],
] as const;

/** Removes the schematic's ID from the name of an installer image. */
const withoutSchematic = (image = "") => image.replace(/\/[0-9a-f]{64}$/, "");

/** Describes an edit, if it changes nothing but a product's version or the schematic. */
function describeUpgrade({ removed, added }: ConfigEdit): string | undefined {
  if ([...removed, ...added].every((line) => line.startsWith("# Schematic: ")))
    return "New schematic";
  const [before, after] = [removed, added].map((lines) => imageLine.exec(lines.join("\n")));
  if (!before || !after || withoutSchematic(before[1]) !== withoutSchematic(after[1]))
    return undefined;
  const [product] = products.find(([, image]) => image.test(before[1] as string)) ?? [];
  if (!product) return undefined;
  if (before[2] === after[2]) return "New schematic";
  return `${product} ${before[2]} → ${after[2]}`;
}

/** Warns of the changes of a minor version that `pulumi up` may refuse. */
function warnOfVersions(edits: readonly ConfigEdit[]): string[] {
  return products.flatMap(([product, image]) => {
    const minorsIn = (lines: readonly string[]) =>
      lines.flatMap((line) => {
        const [, name = "", version = ""] = imageLine.exec(line) ?? [];
        return image.test(name) ? minorOf(version) : [];
      });
    const steps = edits.flatMap(({ removed, added }) =>
      minorsIn(removed).flatMap((from) => minorsIn(added).map((to) => to - from)),
    );
    if (steps.some((step) => step > 1)) return `⚠️ ${product} skips a minor version`;
    return steps.some((step) => step < 0) ? `⚠️ ${product} goes back a minor version` : [];
  });
}

/**
 * Summarizes the differences in phrases such as "Talos 1.14.7 → 1.14.8 on 4 nodes". The phrases
 * quote only version numbers, so they are safe as Markdown.
 */
export function summarizeDiff(nodes: readonly NodeDiff[]): string[] {
  if (nodes.length === 0) return ["No machine config changes"];
  const changed = nodes.filter(({ before, after }) => before && after);
  const added = nodes.filter(({ before }) => !before);
  const removed = nodes.filter(({ after }) => !after);
  const renamed = nodes.filter(isRenamed);

  const phrases = [...Map.groupBy(distinctEdits(changed), describeUpgrade)]
    .sort(([a], [b]) => Number(!a) - Number(!b))
    .map(([upgrade, group]) => {
      const count = new Set(group.flatMap(({ names }) => names)).size;
      return `${upgrade ?? pluralize(group.length, "config change")} on ${pluralize(count, "node")}`;
    });
  const membership = Object.entries({ added, removed, renamed })
    .filter(([, list]) => list.length > 0)
    .map(([verb, list]) => `${pluralize(list.length, "node")} ${verb}`);
  const shown = phrases.length > 4 ? [`${pluralize(changed.length, "node")} change`] : phrases;
  return [...shown, ...membership, ...warnOfVersions(distinctEdits(changed))];
}
