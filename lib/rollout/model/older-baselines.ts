/**
 * Converts what earlier versions have stored as the baseline (baseline.ts). What needs a reading of
 * the cluster is converted later, by health/older-rollouts.ts.
 *
 * These fields need no conversion, and are absent before the format that added them:
 *
 * - 2: `probes`, `releases` and `unsteady`.
 * - 3: `loadBalancers`, `passedChecks`, a change's `paths` and `earlierRegressions`, and a release's
 *   `faults` and `followsHalt`.
 * - 5: `rolledBack`, and a change's `previousConfigId`.
 * - 6: `failedProbes` and `hasLostConnection`.
 * - 7: `loads`, `manifests`, a change's `precedesEdit`, a workload's `brokenRevision`, a release's
 *   `hasChangedAgain`, `wasFix` in `rolledBack`, and the addresses and ports in `loadBalancers`.
 * - 8: `unreached`, `seenBy`, `areReleasesUndone`, `manifests.upgrade`, a change's `isRepair`, and
 *   a release's `isOfTalos`.
 *
 * Before format 8, a failure has only its key, so most converted failures lack `fault`. Only versions
 * up to 0.8 set a change's `awaitsConfig`, because they upgraded the whole control plane first.
 */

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
      kind: z.string(),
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
  hasLostConnection: z.boolean().optional(),
  passedBatch: z.string().optional(),
});
type Older = z.infer<typeof olderSchema>;

/** Returns a stored baseline in the newest format. The schema rejects the result for damaged data. */
export function toNewestFormat(packed: unknown): unknown {
  const stored = unpackChanges(packed);
  const format = Number(valueAt(stored, "format"));
  // Version 0.10 has rewritten older baselines as format 8, without their Kubernetes upgrade.
  return format <= 8 ? withKubernetesUpgrade(format < 8 ? toFormat8(stored) : stored) : stored;
}

function toFormat8(stored: unknown): unknown {
  const { data } = olderSchema.safeParse(stored);
  if (!data) return undefined;
  const halt = data.format < 4 ? haltOf(data) : data.halt;
  const halted = strings.safeParse(valueAt(halt, "nodes")).data ?? [];
  const changed = halted.filter((name) => data.changes.some((each) => each.hostname === name));
  const unverified = new Set([...changed, ...(halted.length > 0 ? [] : uncomparedIn(data))]);
  const verifications = [...unverified].map((hostname) => ({ kind: "verification", hostname }));
  return {
    ...data,
    // Talos's manifests reach every node, which any list of releases says, even an empty one.
    releases: data.releases ?? (data.manifests?.wereApplied ? [] : undefined),
    halt,
    open: [...testsOf(data), ...verifications, ...failuresOf(data, changed)],
    testedValues: data.evidence?.passed,
  };
}

/** Lists the nodes of the last batch, unless a comparison is known to have followed their changes. */
function uncomparedIn({ changes, releases, passedBatch }: Older): string[] {
  const last = changes.at(-1);
  if (!last || releases?.length || (last.batchId && last.batchId !== passedBatch)) return [];
  return changes
    .filter((each) => each === last || (each.batchId && each.batchId === last.batchId))
    .flatMap(({ hostname, kind }) => (kind === "config" || kind === "upgrade" ? hostname : []));
}

/** The fields of format 8 that say how far a Kubernetes upgrade has come. */
const upgradeSchema = z.looseObject({
  changes: z.array(
    z.looseObject({
      hostname: z.string(),
      kind: z.string(),
      replaced: strings,
      set: strings,
      earlierRegressions: z.record(z.string(), z.number()).optional(),
    }),
  ),
  manifests: z.looseObject({}).optional(),
  open: z.array(z.looseObject({ kind: z.string(), key: z.string().default("") })),
});

/**
 * Adds `manifests.upgrade`. Up to version 0.9, talosctl upgraded the control plane and applied the
 * manifests in one call, which was recorded as one change of each member. Its end was not recorded,
 * so it only counts as done if a worker has changed since, or if all members fail a probe.
 */
function withKubernetesUpgrade(stored: unknown): unknown {
  const { data } = valueAt(stored, "manifests", "upgrade") ? {} : upgradeSchema.safeParse(stored);
  const upgrades = data?.changes.filter(({ kind }) => kind === "kubernetes") ?? [];
  const last = upgrades.at(-1);
  const [to] = last?.set ?? [];
  if (!data || !last || !to) return stored;
  // A second attempt has only replaced what the first had left.
  const [from = to] = upgrades.flatMap(({ set, replaced }) => (set.includes(to) ? replaced : []));

  const isOfWorker = ({ hostname }: typeof last) =>
    !upgrades.some((each) => each.hostname === hostname);
  const later = data.changes.slice(data.changes.indexOf(last) + 1);
  const failsProbe = ({ hostname }: typeof last) =>
    allProbes
      .map((type) => keyOf(hostname, probeNames[type], ""))
      .some((key) => data.open.some((test) => test.key === key) && !last.earlierRegressions?.[key]);
  const isDone =
    upgrades.every(failsProbe) || later.some((each) => isOfWorker(each) && each.kind !== "reboot");
  const upgrade = { from, to, state: isDone ? "done" : "begun" };
  const isOpen = data.open.some(({ kind }) => kind === "manifests");
  return {
    ...data,
    manifests: { hostname: "", digests: {}, ...data.manifests, upgrade },
    open: isDone || isOpen ? data.open : [...data.open, { kind: "manifests" }],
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

/**
 * Merges the two lists of failures. A regression has only a key, by which those of probes and of a
 * Node's readiness are recognized. Any other counts as having failed on the halt's changed nodes,
 * until `withNamedFailures` knows better.
 */
function failuresOf(older: Older, halted: readonly string[]): object[] {
  const { joined, changes, evidence, regressions, downWithNodes } = older;
  const failures = new Map<string, object>();
  for (const [key, severity] of Object.entries(regressions))
    failures.set(key, { severity, failedOn: halted, isDownWithNode: downWithNodes?.includes(key) });

  const failed = evidence?.failed ?? {};
  const hostnames = [...joined, ...changes.map((each) => each.hostname), ...Object.keys(failed)];
  for (const hostname of new Set(hostnames)) {
    const faults = [
      ...allProbes.map((type) => ({ type, part: probeNames[type], keyType: "" })),
      { type: "NodeReady", part: undefined, keyType: "NodeReady" },
    ];
    for (const { type, part, keyType } of faults) {
      const key = keyOf(hostname, part, keyType);
      const severity = failed[hostname]?.includes(type) ? 1 : regressions[key];
      if (severity === undefined) continue;
      const fault = { subject: nodeSubject({ hostname }, part), type, status: statusOf(severity) };
      const failedOn = mayBeCaused(older, hostname, type) ? [hostname] : [];
      failures.set(key, { severity, fault, failedOn });
    }
  }
  return [...failures].map(([key, failure]) => ({ kind: "failure", key, ...failure }));
}

/** Whether the rollout may be why a node fails a probe or is not Ready. If not, it may be paused. */
function mayBeCaused(older: Older, hostname: string, type: string): boolean {
  const { format, changes, releases, regressions, hasLostConnection, halt } = older;
  if (releases || changes.some((each) => each.hostname === hostname)) return true;
  // A node that does not even answer has a fault of its own.
  if (keyOf(hostname, undefined, "Reachable") in regressions) return false;
  // Since format 6, a halt says whether another node may have cut this one off.
  return type !== "NodeReady" || format < 6 || !halt || hasLostConnection === true;
}

const statusOf = (severity: number) => (severity < 1 ? "Unknown" : "False");

/** The key of a node's fault, as those formats have computed it. */
const keyOf = (hostname: string, part: string | undefined, type: string) =>
  hash("sha256", JSON.stringify(["node", hostname, part, type]), "base64url").slice(0, 12);
