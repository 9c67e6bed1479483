/**
 * Keeps track of which changes have been tested. A change counts as verified once a node that has
 * it has passed the *core probes*. A probe that could not run is no evidence, and nor is a probe
 * that had failed before.
 *
 * - A value in a node's config, or its image, is tested by any node that has the same value.
 * - A release, a version of Kubernetes or a setting of the control plane is tested by any node.
 * - A new node has to pass the probes itself.
 * - An undo, and the repair of a broken node, need no test.
 *
 * untested.ts decides what a missing test means, and gates/baseline/evidence.ts runs the probes.
 */

import {
  type Baseline,
  type Evidence,
  hasChangedRelease,
  isReverted,
  type KnownProbes,
  originalValuesIn,
  type ProposedChange,
  type RecordedChange,
} from "../model/baseline.ts";
import type { ConditionType, ProbeType } from "../model/conditions.ts";

/** A pod starts, reaches another node and the API's Service, and resolves a name. */
export const coreProbes: readonly ProbeType[] = ["PodStarts", "PodReachable", "NamesResolve"];

/** A probe that has yet to pass. */
export interface MissingTest {
  readonly type: ProbeType;
  /** The node that has to pass the probe. Undefined if any node will do. */
  readonly hostname?: string;
  /** The change that awaits the test. Undefined for a new node, and if any node will do. */
  readonly change?: RecordedChange;
}

const noEvidence: Evidence = { passed: {}, failed: {}, clusterWide: [], newNodes: {} };
const evidenceIn = ({ evidence }: Baseline): Evidence => evidence ?? noEvidence;
const withEvidence = (baseline: Baseline, parts: Partial<Evidence>): Baseline => ({
  ...baseline,
  evidence: { ...evidenceIn(baseline), ...parts },
});

/** Selects those of a change's values that no later change of its node has replaced. */
function remainingOf({ changes }: Baseline, change: RecordedChange, values: readonly string[]) {
  const later = changes.slice(changes.indexOf(change) + 1);
  const replaced = later.flatMap((each) =>
    each.hostname === change.hostname ? each.replaced : [],
  );
  return values.filter((value) => !replaced.includes(value));
}

/** Whether each of these values has passed a probe on some node. */
export function havePassed(
  baseline: Baseline,
  values: readonly string[],
  type: ProbeType,
): boolean {
  const passed = new Set(evidenceIn(baseline).passed[type]);
  return values.every((value) => passed.has(value));
}

/** Whether a probe has worked on any node, before the rollout or during it. */
export const hasWorkedAnywhere = ({ probes = {} }: KnownProbes, type: ProbeType): boolean =>
  Object.values(probes).some((types) => types.includes(type));

/** Whether a node's last result of a probe, since the node's last change, was a failure. */
export const hasFailedLast = (baseline: Baseline, hostname: string, type: ConditionType): boolean =>
  evidenceIn(baseline).failed[hostname]?.includes(type) === true;

/** Whether any probe's failure has stopped the rollout, and has not been put right. */
export const hasFailedTest = (baseline: Baseline): boolean =>
  Object.keys(evidenceIn(baseline).failed).length > 0;

/** Whether a new node has yet to be tested. */
export const awaitsNewNodes = (baseline: Baseline): boolean =>
  Object.keys(evidenceIn(baseline).newNodes).length > 0;

/** Lists the tests that the rollout still lacks, those of older changes first. */
export function listMissingTests(baseline: Baseline): MissingTest[] {
  const { clusterWide, newNodes } = evidenceIn(baseline);
  const hasEdits = baseline.changes.length > 0 && !isReverted(baseline);
  const ofCluster = hasEdits || baseline.releases ? clusterWide : [];
  const ofChanges = baseline.changes.flatMap((change) => {
    const values = remainingOf(baseline, change, change.toTest ?? []);
    const types = coreProbes.filter((type) => !havePassed(baseline, values, type));
    return types.map((type) => ({ type, hostname: change.hostname, change }));
  });
  const among = (types: readonly ConditionType[]) => coreProbes.filter((it) => types.includes(it));
  return [
    ...among(ofCluster).map((type) => ({ type })),
    ...ofChanges,
    ...Object.entries(newNodes).flatMap(([hostname, types]) =>
      among(types).map((type) => ({ type, hostname })),
    ),
  ];
}

/** Whether a rollout has probes to run before it can end. */
export const awaitsTests = (baseline: Baseline | undefined): boolean =>
  baseline !== undefined && (!!baseline.awaitsProbes || listMissingTests(baseline).length > 0);

/** Selects the values of a change that have to be tested, leaving out those that it restores. */
export function valuesToTest({ changes }: Baseline, { hostnames, toTest = [] }: ProposedChange) {
  const original = originalValuesIn(changes.filter((each) => hostnames.includes(each.hostname)));
  return toTest.filter((value) => !original.includes(value));
}

/** Replaces a node's entry in a table of probes. A node without probes has no entry. */
function withEntry(table: Evidence["failed"], hostname: string, types: readonly ConditionType[]) {
  const { [hostname]: _, ...others } = table;
  return types.length > 0 ? { ...others, [hostname]: [...new Set(types)] } : others;
}

/** Forgets the failed probes of these nodes, by default of all, because a change may be the fix. */
export function withoutFailures(baseline: Baseline, hostnames?: readonly string[]): Baseline {
  if (!hasFailedTest(baseline)) return baseline;
  const kept = Object.entries(evidenceIn(baseline).failed).filter(
    ([hostname]) => hostnames && !hostnames.includes(hostname),
  );
  return withEvidence(baseline, { failed: Object.fromEntries(kept) });
}

/** Records that probes have failed on a node. They count as failed until they have passed there. */
export function afterProbesFailed(
  baseline: Baseline,
  hostname: string,
  types: readonly ConditionType[],
): Baseline {
  const { failed } = evidenceIn(baseline);
  const all = [...(failed[hostname] ?? []), ...types];
  return withEvidence(baseline, { failed: withEntry(failed, hostname, all) });
}

/** Records that the whole cluster has changed, so that some node has to pass the probes again. */
export const afterClusterChanged = (baseline: Baseline): Baseline =>
  withEvidence(baseline, { clusterWide: coreProbes });

/**
 * Records that the changed releases are rolled out. They need a test, unless they are back where
 * they were and no node has changed.
 */
export function afterReleasesSettled(baseline: Baseline, areUndone: boolean): Baseline {
  if (!areUndone) return hasChangedRelease(baseline) ? afterClusterChanged(baseline) : baseline;
  const hasEdits = baseline.changes.length > 0 && !isReverted(baseline);
  return hasEdits ? baseline : withEvidence(baseline, { clusterWide: [] });
}

/** Records that some node has passed these probes since the whole cluster last changed. */
export function afterClusterPassed(baseline: Baseline, types: readonly ConditionType[]): Baseline {
  if (!baseline.evidence) return baseline;
  const clusterWide = baseline.evidence.clusterWide.filter((type) => !types.includes(type));
  return withEvidence(baseline, { clusterWide });
}

/** Records new nodes. Their network is tested at the end of the run, when the cluster has DNS. */
export function afterNodesJoined(baseline: Baseline, hostnames: readonly string[]): Baseline {
  const added = Object.fromEntries(hostnames.map((hostname) => [hostname, coreProbes]));
  return withEvidence(baseline, { newNodes: { ...evidenceIn(baseline).newNodes, ...added } });
}

/** Lists the values that a node has got from the rollout, and that still lack a test. */
export function untestedValuesOn(
  baseline: Baseline,
  hostname: string,
  kind?: RecordedChange["kind"],
) {
  return baseline.changes
    .filter((change) => change.hostname === hostname && change.kind === (kind ?? change.kind))
    .flatMap((change) => remainingOf(baseline, change, change.set))
    .filter((value) => !coreProbes.every((type) => havePassed(baseline, [value], type)));
}

/** Records that a node has passed these probes while it had these values. */
export function afterProbesPassed(
  baseline: Baseline,
  hostname: string,
  types: readonly ConditionType[],
  values: readonly string[],
): Baseline {
  const { passed, failed, newNodes } = evidenceIn(baseline);
  const remainingIn = (table: Evidence["failed"]) =>
    withEntry(table, hostname, table[hostname]?.filter((type) => !types.includes(type)) ?? []);
  const added = coreProbes
    .filter((type) => types.includes(type))
    .map((type) => [type, [...new Set([...(passed[type] ?? []), ...values])]]);
  return withEvidence(afterClusterPassed(baseline, types), {
    passed: { ...passed, ...Object.fromEntries(added) },
    failed: remainingIn(failed),
    newNodes: remainingIn(newNodes),
  });
}

/** Adds to what is known about the probes. A probe that is required of a node stays required. */
export function withKnownProbes(baseline: Baseline, known: KnownProbes | undefined): Baseline {
  if (!known?.probes) return baseline;
  const probes = { ...baseline.probes };
  for (const [hostname, types] of Object.entries(known.probes)) {
    // Only a node's first test can excuse its short names. A later one may follow a change.
    const added = types.filter((type) => type !== "LacksShortNames" || !probes[hostname]);
    probes[hostname] = [...new Set([...(probes[hostname] ?? []), ...added])];
  }
  const failed = known.failedProbes ?? baseline.failedProbes;
  const stillFailed = Object.entries(failed ?? {}).map(([hostname, messages]) => {
    const isRequired = (type: string) => probes[hostname]?.includes(type as ConditionType);
    const entries = Object.entries(messages).filter(([type]) => !isRequired(type));
    return [hostname, Object.fromEntries(entries)];
  });
  return { ...baseline, probes, failedProbes: failed && Object.fromEntries(stillFailed) };
}
