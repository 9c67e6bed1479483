/** Reads the cluster and plans a run, for both Pulumi and the CLI. It changes nothing. */

import { describeHealth } from "./format/health.ts";
import { messagesOf } from "./model/conditions.ts";
import type { ReadContext } from "./model/context.ts";
import { type Declared, isControlPlane, type NodeRef, nameOf } from "./model/declared.ts";
import { isUnverified } from "./model/node-state.ts";
import { reboots } from "./model/plan.ts";
import { hideOldValues } from "./model/show-changes.ts";
import { orUnknown, retryIfAny, waitUpTo } from "./model/wait.ts";
import { readClusterHealth } from "./observe/cluster-health.ts";
import { readEvictionObstacles } from "./observe/evictions.ts";
import { readHealthChecks } from "./observe/health-checks.ts";
import { addKubeProxy } from "./observe/kube-proxy.ts";
import { isOffline, nodeObjectOf, type Observed, observe } from "./observe/observe.ts";
import { describeStorageProblems } from "./observe/storage/checks.ts";
import { addUncheckedStorage } from "./observe/unchecked-storage.ts";
import { type Limits, refuseExcess } from "./plan/limits.ts";
import type { PlannedRun } from "./plan/plan.ts";
import { plan } from "./plan/plan.ts";

/**
 * Observes the cluster and plans a run. A preview observes once. `up` first waits for nodes that
 * are likely to be booting: no work can be planned for an unreachable node, and unplanned work is
 * refused later in the run.
 *
 * @param confirmed - The limits of the previews that bind this run, oldest first.
 */
export async function planRun(
  context: ReadContext,
  declared: Declared,
  mode: "up" | "preview",
  confirmed: readonly Limits[] = [],
): Promise<PlannedRun> {
  const generations = new Map(Object.entries(confirmed.at(-1)?.generations ?? {}));
  const planned = await observeAndPlan(context, declared, mode, generations);
  const limited = { ...planned, plan: refuseExcess(planned.plan, confirmed) };
  const run = await addUncheckedStorage(context, limited);
  return mode === "preview"
    ? addHealthWarnings(context, declared, await addFailingChecks(context, run))
    : run;
}

/** It reads nothing for a plan without work. A failed request loses only the warnings. */
async function addHealthWarnings(context: ReadContext, { nodes }: Declared, run: PlannedRun) {
  const { api } = run.observed;
  if (api.state !== "ready" || !run.plan.needsComparison) return run;
  const peers = nodes.filter(({ paused }) => !paused);
  const health = await orUnknown(
    readClusterHealth(context, context.kubernetes(api.address), peers),
  );
  const healthWarnings = health
    ? describeHealth(api.baseline, health, run.plan, context.overrides.acceptRegressions)
    : [];
  return { ...run, plan: { ...run.plan, healthWarnings } };
}

async function addFailingChecks(context: ReadContext, run: PlannedRun): Promise<PlannedRun> {
  const { api } = run.observed;
  if (api.state !== "ready" || !run.plan.actions.some(reboots)) return run;
  const { healthChecks = [] } = context.cluster;
  const conditions = await readHealthChecks(context.kubernetes(api.address), healthChecks);
  return { ...run, plan: { ...run.plan, failingChecks: messagesOf(conditions) } };
}

async function observeAndPlan(
  context: ReadContext,
  declared: Declared,
  mode: "up" | "preview",
  generations: ReadonlyMap<string, number>,
): Promise<PlannedRun> {
  const hasSnapshot = context.snapshots.newest() !== undefined;
  const options = { ...context.overrides, existedBefore: hasSnapshot, generations };
  const planFor = (observed: Observed) => ({
    observed,
    hasSnapshot,
    plan: hideOldValues(plan(declared, observed, options)),
  });
  const observeAll = async () => addKubeProxy(context, await observe(context, declared.nodes));
  let run = planFor(await observeAll());
  if (mode === "preview") {
    if (isOffline(run.observed)) return withoutChecks(run);
    const evictionObstacles = await observeEvictions(context, declared, run);
    if (evictionObstacles) run = planFor({ ...run.observed, evictionObstacles });
    return addStorageProblems(context, run);
  }

  const start = context.clock.now();
  const { nodeTimeoutSeconds } = context.cluster;
  let controlPlaneDownAt = start;
  const reasonsToWait = () => {
    const now = context.clock.now();
    const isDown = ({ hostname }: NodeRef) =>
      run.observed.nodes.get(hostname)?.state === "unreachable";
    if (declared.nodes.some((node) => isControlPlane(node) && !node.paused && isDown(node)))
      controlPlaneDownAt = now;
    const isRecent = (time: number) => now - time < nodeTimeoutSeconds / 10;
    return findReasonsToWait(declared, run, {
      nodes: isRecent(start),
      api: isRecent(controlPlaneDownAt),
    });
  };
  if (reasonsToWait().length === 0) return run;

  await waitUpTo(context, nodeTimeoutSeconds, "the cluster", async () => {
    run = planFor(await observeAll());
    retryIfAny(reasonsToWait());
  });
  return run;
}

/**
 * Lists the reasons to observe again before planning.
 *
 * @param inGracePeriod - Whether to wait for any node, rather than only for those that have no known
 *   Node object or are unverified, and whether to wait for the API, which starts after its node.
 */
function findReasonsToWait(
  declared: Declared,
  { observed, plan }: PlannedRun,
  inGracePeriod: Record<"nodes" | "api", boolean>,
): string[] {
  // A refusal stops the run anyway.
  if (plan.refusals.length > 0) return [];
  const { api, kubeProxy } = observed;

  const awaited = declared.nodes.flatMap((node) => {
    const observedNode = observed.nodes.get(node.hostname);
    if (node.paused || observedNode?.state !== "unreachable") return [];
    const kubeNode = nodeObjectOf(observed, node);
    const hint = kubeNode ? " (to go on without it, set paused: true)" : "";
    const isAwaited = inGracePeriod.nodes || !kubeNode || isUnverified(kubeNode);
    return isAwaited ? [`${nameOf(node)}: ${observedNode.reason}${hint}`] : [];
  });
  if (inGracePeriod.api && kubeProxy?.state === "unknown")
    awaited.push(`kube-proxy: ${kubeProxy.reason}`);
  // Only the API knows which nodes an earlier run left unverified.
  const awaitsApi = inGracePeriod.api && api.state !== "ready" && plan.etcdMembers.length > 0;
  return awaitsApi ? [...awaited, `no API server is ready (${api.reason})`] : awaited;
}

/**
 * Drops the bootstrap and readiness checks. A preview that reaches no node cannot tell that they
 * have passed, and would show them as changes.
 */
function withoutChecks(run: PlannedRun): PlannedRun {
  return { ...run, plan: { ...run.plan, needsBootstrap: false, needsReadinessCheck: false } };
}

/** Undefined if no node reboots. A failed request loses only a warning, so it is ignored. */
async function observeEvictions(
  context: ReadContext,
  { nodes }: Declared,
  { observed: { api }, plan }: PlannedRun,
): Promise<Observed["evictionObstacles"]> {
  const rebooted = nodes.filter(({ hostname }) =>
    plan.actions.some((action) => action.hostname === hostname && reboots(action)),
  );
  if (api.state !== "ready" || rebooted.length === 0) return undefined;
  return orUnknown(readEvictionObstacles(context.kubernetes(api.address), api.nodes, rebooted));
}

async function addStorageProblems(context: ReadContext, run: PlannedRun): Promise<PlannedRun> {
  const { api } = run.observed;
  if (api.state !== "ready" || api.nodes.length < 2 || !run.plan.actions.some(reboots)) return run;
  const hostnames = new Set(run.plan.actions.filter(reboots).map(({ hostname }) => hostname));
  const storageProblems = await describeStorageProblems(context, context.kubernetes(api.address), [
    ...hostnames,
  ]);
  return { ...run, plan: { ...run.plan, storageProblems } };
}
