/** Converts what earlier versions have stored as the baseline (baseline.ts). */

import { hash } from "node:crypto";
import { z } from "zod";
import { valueAt } from "../../util/values.ts";
import { allProbes, nodeSubject, probeNames } from "./conditions.ts";
import { unpackChanges } from "./packed-changes.ts";

const strings = z.array(z.string());
const table = z.record(z.string(), strings);

/** The fields that the conversions read. The baseline's own schema checks all others. */
const olderSchema = z.looseObject({
  format: z.coerce.number(),
  joined: strings,
  changes: z.array(
    z.looseObject({
      hostname: z.string(),
      toTest: strings.optional(),
      batchId: z.string().default(""),
    }),
  ),
  releases: z
    .array(
      z.preprocess(
        // Formats 1 and 2 have only the names.
        (each) => (typeof each === "string" ? { name: each, templates: [] } : each),
        z.looseObject({ name: z.string(), isRolledOut: z.boolean().optional() }),
      ),
    )
    .optional(),
  manifests: z.looseObject({ isDue: z.boolean(), wereApplied: z.boolean().optional() }).optional(),
  evidence: z
    .object({ passed: table, failed: table, clusterWide: strings, newNodes: table })
    .optional(),
  awaitsProbes: z.boolean().optional(),
  regressions: z.record(z.string(), z.number()),
  downWithNodes: strings.optional(),
  haltedOn: strings.optional(),
});
type Older = z.infer<typeof olderSchema>;

/** Returns a stored baseline in the newest format. The schema rejects the result for damaged data. */
export function toNewestFormat(packed: unknown): unknown {
  const stored = unpackChanges(packed);
  if (!(Number(valueAt(stored, "format")) < 8)) return stored;
  const { data } = olderSchema.safeParse(stored);
  if (!data) return undefined;
  return {
    ...data,
    // Talos's manifests reach every node, which any list of releases says, even an empty one.
    releases: data.releases ?? (data.manifests?.wereApplied ? [] : undefined),
    halt: data.format < 4 ? haltOf(data) : data.halt,
    open: [...testsOf(data), ...failuresOf(data)],
    testedValues: data.evidence?.passed,
  };
}

/**
 * Formats 1 and 2 record no halt, so their regressions count as a halt at the node that changed
 * last. Format 3 lists a halt's nodes. The list was empty both after a halt had cleared, and during
 * a halt that names no node, so regressions and unfinished releases tell those two apart.
 */
function haltOf({ format, haltedOn, regressions, changes, releases = [], awaitsProbes }: Older) {
  const hasRegressions = Object.keys(regressions).length > 0;
  const changedLast = changes.slice(-1).map(({ hostname }) => hostname);
  const nodes = format < 3 && hasRegressions ? changedLast : haltedOn;
  if (!nodes) return undefined;
  const havePassed = releases.every(({ isRolledOut }) => isRolledOut && !awaitsProbes);
  const hasCleared = nodes.length === 0 && !hasRegressions && havePassed;
  return hasCleared ? { state: "cleared" } : { state: "standing", nodes };
}

function testsOf({ evidence, changes, releases = [], manifests, awaitsProbes }: Older): object[] {
  return [
    ...(evidence?.clusterWide ?? []).map((type) => ({ kind: "probe", type })),
    ...Object.entries(evidence?.newNodes ?? {}).flatMap(([hostname, types]) =>
      types.map((type) => ({ kind: "probe", type, hostname })),
    ),
    ...changes.flatMap(({ hostname, toTest: values, batchId }) =>
      values?.length ? { kind: "values", hostname, values, batchId } : [],
    ),
    ...releases.flatMap(({ name, isRolledOut }) =>
      isRolledOut ? [] : { kind: "workloads", release: name },
    ),
    ...(manifests?.isDue ? [{ kind: "manifests" }] : []),
    ...(awaitsProbes ? [{ kind: "all probes" }] : []),
  ];
}

/** Merges the two lists of failures. A regression has only a key, by which a probe is recognized. */
function failuresOf({ joined, changes, evidence, regressions, downWithNodes }: Older): object[] {
  const failures = new Map<string, object>();
  const failed = evidence?.failed ?? {};
  const hostnames = [...joined, ...changes.map((each) => each.hostname), ...Object.keys(failed)];
  for (const [key, severity] of Object.entries(regressions))
    failures.set(key, { severity, isDownWithNode: downWithNodes?.includes(key) });
  for (const hostname of new Set(hostnames))
    for (const type of allProbes) {
      const subject = nodeSubject({ hostname }, probeNames[type]);
      const text = JSON.stringify(["node", hostname, subject.part, ""]);
      const key = hash("sha256", text, "base64url").slice(0, 12);
      const severity = failed[hostname]?.includes(type) ? 1 : regressions[key];
      if (severity === undefined) continue;
      const status = severity < 1 ? "Unknown" : "False";
      failures.set(key, { severity, fault: { subject, type, status } });
    }
  return [...failures].map(([key, failure]) => ({ kind: "failure", key, ...failure }));
}
