/**
 * Selects the changes to check in advance for anything that would stop the rollout halfway
 * (gates/preflight-checks.ts).
 */

import { hostnamesOf, refOf } from "../model/declared.ts";
import type { Action, EtcdMembers, PreflightScope } from "../model/plan.ts";
import { impactOf, reboots, stopsEtcd } from "../model/plan.ts";
import { skipsIn } from "../model/skips.ts";
import { mayHaveJoined, nodeObjectOf } from "../observe/observe.ts";
import { warnOfLostData } from "./bootstrap.ts";
import type { Changes } from "./changes.ts";
import { membersAfterRepairs } from "./etcd.ts";
import type { PlanSources } from "./sources.ts";
import { upgradeToCheck } from "./upgrade-checks.ts";

/**
 * Returns the changes to check. Undefined if no node reboots, none is missed, etcd keeps quorum,
 * no restore is unfinished, and the plan has checked the APIs that an upgrade removes.
 *
 * @param purpose - `preview` is for a preview, and includes the repairs. `step` is for the
 *   `preflight` step, which runs after the repairs and so leaves them out.
 */
export function preflightScopeOf(
  sources: PlanSources,
  changes: Changes,
  etcd: EtcdMembers,
  purpose: "preview" | "step",
): PreflightScope | undefined {
  const { declared, mode } = sources;
  const actions = changes.actions.filter(
    ({ phase }) => purpose === "preview" || phase !== "repair",
  );
  const absent = mode === "up" ? findAbsent(sources, changes, actions) : [];
  const members = membersAfterRepairs(declared, etcd, changes.actions);
  const rebooted = hostnamesOf(actions.filter(reboots));
  const stopped = hostnamesOf(actions.filter(stopsEtcd));
  const losesQuorum = members.length === 2 && members.some((name) => stopped.includes(name));
  const { staleWorkers = [] } = sources.observed;
  const uncheckedUpgrade = sources.workFacts?.upgrade?.removedApis
    ? undefined
    : upgradeToCheck(sources, changes)?.minorUpgrade;
  const hasNodes = [...rebooted, ...absent, ...staleWorkers].length > 0;
  if (!hasNodes && !losesQuorum && !(purpose === "step" && uncheckedUpgrade)) return undefined;
  const refsOf = (hostnames: readonly string[]) =>
    declared.nodes.filter(({ hostname }) => hostnames.includes(hostname)).map(refOf);
  const pausedRepairs = changes.paused
    .filter(({ tasks }) => tasks.some(({ action }) => action.phase === "repair"))
    .map(({ node }) => refOf(node));
  const needsRestore = warnOfLostData(sources).some(({ remedies }) =>
    remedies.some(({ action }) => action === "restore"),
  );
  return {
    reboots: refsOf(rebooted),
    ...(pausedRepairs.length > 0 && { pausedRepairs }),
    ...(lacksDrivers(sources, changes) && {
      uncheckedReboots: refsOf(hostnamesOf(changes.actions.filter(reboots))),
    }),
    ...(uncheckedUpgrade && { uncheckedUpgrade }),
    ...(staleWorkers.length > 0 && { staleWorkers: refsOf(staleWorkers) }),
    ...(needsRestore && { needsRestore }),
    ...(losesQuorum && { twoMembers: etcd.source }),
    absent: refsOf(absent),
    ...(changes.kubernetesUpgrade && { upgradesKubernetes: true }),
  };
}

/**
 * Whether several members reboot although the storage drivers are unknown, as when the run first
 * has to repair the Kubernetes API. A `skip/lease` entry is for reboots without that API. If only
 * repairs reboot, their `drivers` gates have already decided.
 */
function lacksDrivers(
  { observed, workFacts, allowedForRun }: PlanSources,
  { actions }: Changes,
): boolean {
  const skips = hostnamesOf(skipsIn(allowedForRun).filter(({ gate }) => gate === "lease"));
  const counted = actions
    .filter((action) => reboots(action) && mayHaveJoined(observed.nodes.get(action.hostname)))
    .filter(({ phase, hostname }) => phase === "repair" || !skips.includes(hostname));
  return (
    new Set(hostnamesOf(counted)).size > 1 &&
    counted.some(({ phase }) => phase !== "repair") &&
    !Array.isArray(workFacts?.drivers)
  );
}

/**
 * Lists the unreachable nodes without which the run cannot succeed. No node is disrupted while
 * another node is away. A run without disruptions only needs the nodes whose declaration has
 * changed, as the preview has found from Pulumi's state.
 */
function findAbsent(
  { declared, observed, confirmed }: PlanSources,
  { kubernetesUpgrade }: Changes,
  actions: readonly Action[],
): string[] {
  const disrupts =
    kubernetesUpgrade !== undefined ||
    actions.some((action) => ["restart", "reboot", "upgrade"].includes(impactOf(action)));
  const previewed = confirmed.at(-1)?.nodes ?? {};
  const members = declared.nodes.filter((node) => !node.paused && nodeObjectOf(observed, node));
  return hostnamesOf(members)
    .filter((hostname) => observed.nodes.get(hostname)?.state === "unreachable")
    .filter((hostname) => disrupts || (previewed[hostname] ?? "none") !== "none");
}
