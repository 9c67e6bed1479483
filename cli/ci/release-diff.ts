/** Describes how a pull request changes the releases. It shows names, and never any content. */
import { z } from "zod";
import { findSkippedMinor, type ObjectChange } from "../../lib/releases/diff.ts";
import { pluralize } from "../../lib/util/strings.ts";

/** What the heading needs to know. A new release has no `from`, and a removed one has no `to`. */
const summarySchema = z.object({
  chart: z.string(),
  from: z.string().optional(),
  to: z.string().optional(),
  changesValues: z.boolean(),
});

type Summary = z.infer<typeof summarySchema>;

/** How one release differs between two commits. */
export interface ReleaseDiff extends Summary {
  /** `<stack>/<namespace>/<release>` */
  readonly name: string;
  /** `flux` if the release is read from a HelmRelease. */
  readonly lifecycle: keyof typeof effects;
  /** Undefined if a chart cannot be rendered. A `generated` object differs at each rendering. */
  readonly objects?: readonly { type: ObjectChange["type"] | "generated"; name: string }[];
}

/** The objects in a stack's plain manifests that differ between two commits. */
export interface ManifestDiff {
  readonly stack: string;
  readonly objects: readonly { type: ObjectChange["type"]; name: string }[];
}

/** The verbs describe the files, because phoebe deletes no object, and creates some only once. */
const manifestVerbs = { creates: "adds", changes: "edits", restarts: "edits", deletes: "drops" };

export const formatManifestDiff = ({ stack, objects }: ManifestDiff): string =>
  [
    `${stack}: manifests`,
    ...objects.map(({ type, name }) => `${manifestVerbs[type]} ${name}`),
  ].join("\n  ");

const effects = {
  managed: [],
  bootstrap: ["If the release is already installed, this edit only applies to a rebuild."],
  crds: ["phoebe only creates missing CRDs. For the others, this edit only applies to a rebuild."],
  flux: ["Flux applies an edit of the HelmRelease. phoebe only installs what is missing."],
};

function describeChange({ chart, from, to, changesValues }: Summary): string {
  if (!from) return `${chart} ${to} added`;
  if (!to) return `${chart} ${from} removed`;
  if (from === to)
    return `${chart} has new ${changesValues ? "values" : "settings or a new archive"}`;
  return `${chart} ${from} → ${to}${changesValues ? " with new values" : ""}`;
}

const warningFor = ({ chart, from = "", to = "" }: Summary) => findSkippedMinor(chart, from, to);

/** Formats a release's change, with one line for each object. */
export function formatReleaseDiff(diff: ReleaseDiff): string {
  const warning = warningFor(diff);
  return [
    `${diff.name}: ${describeChange(diff)}`,
    ...(warning ? [`Warning: ${warning}`] : []),
    ...effects[diff.lifecycle],
    ...(diff.to ? formatObjects(diff) : []),
  ].join("\n  ");
}

function formatObjects({ objects }: ReleaseDiff): string[] {
  if (!objects)
    return ["The objects were not compared. A chart is unavailable, or does not render by itself."];
  if (objects.length === 0) return ["No object changes."];
  return objects.map(({ type, name }) =>
    type === "generated" ? `may change ${name}, which has generated content` : `${type} ${name}`,
  );
}

/** Names and versions that mean nothing in Markdown. A dot before a letter could form a link. */
const plainWord = /^[a-z0-9]([a-z0-9+-]|\.\d){0,62}$/i;

/**
 * Summarizes saved differences in phrases such as "cilium 1.20.1 → 1.20.2". The file is untrusted,
 * so the releases are only counted unless every name and version is safe as Markdown.
 */
export function summarizeReleases(json = "[]"): string[] {
  let releases: Summary[];
  try {
    releases = z.array(summarySchema).parse(JSON.parse(json));
  } catch {
    return ["Unknown release changes"];
  }
  const words = releases.flatMap(({ chart, from, to }) => [chart, from ?? [], to ?? []].flat());
  const phrases = [...new Set(releases.map(describeChange))];
  const canQuote = phrases.length <= 4 && words.every((word) => plainWord.test(word));
  return [
    ...(canQuote ? phrases : [pluralize(releases.length, "release change")]),
    ...(releases.some(warningFor) ? ["⚠️ Cilium skips a minor version"] : []),
  ];
}
