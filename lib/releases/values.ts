/** Compares a release's declared values with those that it runs with. */

import { isDeepStrictEqual } from "node:util";
import type { RevisionContent } from "../clients/helm/revisions.ts";
import { fieldAt } from "../config/apps/documents.ts";
import { aboutRelease, refusal } from "../rollout/model/finding.ts";
import { maxHarmlessNumber } from "../rollout/model/public-texts.ts";
import { type Difference, diffTrees } from "../util/diff.ts";
import { docLink } from "../util/paths.ts";
import { sortKeys, valueAt } from "../util/values.ts";

/**
 * Returns the paths of the running values that are not declared and may be secret. That is all but
 * booleans, small numbers and empty values, because a key's name does not show what it holds.
 */
export function findUndeclaredSecrets(running: unknown, declared: unknown, path = ""): string[] {
  if (isDeepStrictEqual(running, declared)) return [];
  if (typeof running === "string") return running === "" ? [] : [path];
  if (typeof running === "number") return running > maxHarmlessNumber ? [path] : [];
  if (typeof running !== "object" || running === null) return [];
  const known = (declared ?? {}) as Record<string, unknown>;
  return Object.entries(running).flatMap(([key, value]) =>
    findUndeclaredSecrets(value, known[key], path ? `${path}.${key}` : key),
  );
}

/**
 * Lists the declared values that differ from those of a revision. A null and an empty list count,
 * because they remove a default of the chart. Pulumi's provider passes them on since version 4.30.
 */
export function changedValues(running: object = {}, declared: object): Difference[] {
  const isEmpty = (value: unknown = {}) => isDeepStrictEqual(value, {});
  // Helm stores values as JSON, without the order of their keys.
  return diffTrees(sortKeys(running), sortKeys(JSON.parse(JSON.stringify(declared)))).filter(
    ({ before, after }) => !isEmpty(before) || !isEmpty(after),
  );
}

/** Whether two versions of a chart are the same. Helm ignores a leading `v` and build metadata. */
export const isSameVersion = (a: string, b: string) =>
  a.replace(/^v|[+_].*/g, "") === b.replace(/^v|[+_].*/g, "");

/** Whether a revision has this version and these values. */
export const isAsDeclared = (
  { chart, config }: RevisionContent,
  declared: { readonly version: string; readonly values: object },
) =>
  isSameVersion(chart.metadata.version, declared.version) &&
  changedValues(config, declared.values).length === 0;

/** Whether two revisions differ, and a declaration has all in which the later one does. */
export function keepsEdit(
  before: RevisionContent,
  after: RevisionContent,
  declared: { readonly version: string; readonly values: object },
): boolean {
  const { name, version } = after.chart.metadata;
  const hasNewVersion = !isSameVersion(before.chart.metadata.version, version);
  const edits = changedValues(before.config, after.config ?? {});
  return (
    name === before.chart.metadata.name &&
    (hasNewVersion ? isSameVersion(version, declared.version) : edits.length > 0) &&
    edits.every((edit) => isDeepStrictEqual(valueAt(declared.values, ...edit.path), edit.after))
  );
}

/** A change to a Cilium value that describes the pod network. */
export interface PodNetworkChange {
  readonly path: string;
  readonly running: readonly string[];
  readonly declared: readonly string[];
  /** Whether it invalidates addresses that nodes and pods already have. */
  readonly breaking: boolean;
}

/**
 * Lists the changes to Cilium's pod network. Unset values count as the running chart's defaults.
 *
 * @see https://docs.cilium.io/en/stable/network/concepts/ipam/cluster-pool/
 */
export function podNetworkChanges(
  { chart, config }: RevisionContent,
  values: Record<string, unknown>,
): PodNetworkChange[] {
  if (chart.metadata.name !== "cilium") return [];

  const read = (source: unknown, path: string) =>
    [fieldAt(source, path) ?? fieldAt(chart.values, path) ?? []]
      .flat()
      .flatMap((value) => String(value).match(/\S+/g) ?? []);
  const compare = (path: string, allocatesAddresses: boolean): PodNetworkChange[] => {
    const [running, declared] = [read(config, path), read(values, path)];
    if (isDeepStrictEqual(running, declared)) return [];
    const breaking = allocatesAddresses && running.some((value) => !declared.includes(value));
    return [{ path, running, declared, breaking }];
  };

  const usesPool = read(config, "ipam.mode").includes("cluster-pool");
  const families = ["v4", "v6"].flatMap((family) => {
    const isInUse = usesPool && !read(config, `ip${family}.enabled`).includes("false");
    return [
      ...compare(`ipam.operator.clusterPoolIP${family}PodCIDRList`, isInUse),
      ...compare(`ipam.operator.clusterPoolIP${family}MaskSize`, isInUse),
      ...compare(`ip${family}NativeRoutingCIDR`, false),
    ];
  });
  return [...compare("ipam.mode", true), ...families];
}

/** Refuses the changes that would break the pod network of the release `<namespace>/<name>`. */
export const refuseBreakingChanges = (release: string, changes: readonly PodNetworkChange[]) =>
  changes
    .filter(({ breaking }) => breaking)
    .map((change) => aboutRelease(release, refusal("cilium-ipam", describeChange(change))));

/** Says what changes, and what to do about it. */
export function describeChange({ path, running, declared, breaking }: PodNetworkChange): string {
  const [from, to] = [running, declared].map((values) => values.join(", ") || "unset");
  const advice = breaking
    ? "Running pods would lose their network. Restore the value in values.yaml."
    : "Running pods keep their addresses. Check that the new value still covers them.";
  return (
    `${path} changes from ${from} to ${to}. ${advice} ` +
    `See ${docLink("guides/add-an-app.md#change-the-pod-network")}`
  );
}
