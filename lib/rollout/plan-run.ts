/** Reads the cluster and plans a run, for both Pulumi and the CLI. It changes nothing. */

import { describeHealth } from "./format/health.ts";
import { describeStops } from "./format/stops.ts";
import { hasRecentSnapshot } from "./gates/snapshot.ts";
import type { ReadContext } from "./model/context.ts";
import { allowedIn } from "./model/context.ts";
import { type Declared, isControlPlane, type NodeRef, nameOf } from "./model/declared.ts";
import { isUnverified } from "./model/node-state.ts";
import { impactOf } from "./model/plan.ts";
import { hideOldValues } from "./model/show-changes.ts";
import { orUnknown, retryIfAny, waitUpTo } from "./model/wait.ts";
import { readClusterHealth } from "./observe/cluster-health.ts";
import { addKubeProxy } from "./observe/kube-proxy.ts";
import { isOffline, nodeObjectOf, type Observed, observe } from "./observe/observe.ts";
import { readForecast } from "./observe/stops.ts";
import { addUncheckedStorage } from "./observe/unchecked-storage.ts";
import { type Limits, refuseExcess } from "./plan/limits.ts";
import type { PlannedRun } from "./plan/plan.ts";
import { plan } from "./plan/plan.ts";
import { preflightScopeOf } from "./plan/steps.ts";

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
    ? addForecast(context, declared, run)
    : { ...run, plan: { ...run.plan, absent: findAbsent(declared, run, confirmed) } };
}

/** It reads nothing for a plan without work. A failed request loses only the warnings. */
async function addForecast(context: ReadContext, declared: Declared, run: PlannedRun) {
  const { plan, observed } = run;
  if (observed.api.state !== "ready" || !plan.needsComparison) return run;
  const api = context.kubernetes(observed.api.address);
  const peers = declared.nodes.filter(({ paused }) => !paused);
  const scope = preflightScopeOf(declared, plan, plan.actions);
  const [health, { stops = [], warnings = [] } = {}] = await Promise.all([
    orUnknown(readClusterHealth(context, api, peers)),
    scope && orUnknown(readForecast(context, api, scope)),
  ]);
  const unhealthy = health
    ? describeHealth(observed.api.baseline, health, stops, allowedIn(context))
    : [];
  const forecast = {
    warnings: warnings.map((warning) => `${warning}.`),
    stops: [...unhealthy, ...describeStops(stops)],
  };
  return { ...run, plan: { ...plan, forecast } };
}

/**
 * No node is disrupted while another is away. Otherwise the run only needs one whose declaration
 * has changed, which its preview has read from Pulumi's state.
 */
function findAbsent(
  { nodes }: Declared,
  { plan, observed }: PlannedRun,
  confirmed: readonly Limits[],
) {
  const disrupts =
    plan.kubernetesUpgrade !== undefined ||
    plan.actions.some(
      (action) =>
        action.phase !== "repair" && ["restart", "reboot", "upgrade"].includes(impactOf(action)),
    );
  const hasWork = (hostname: string) => (confirmed.at(-1)?.nodes[hostname] ?? "none") !== "none";
  return nodes
    .filter((node) => !node.paused && nodeObjectOf(observed, node))
    .map(({ hostname }) => hostname)
    .filter((hostname) => observed.nodes.get(hostname)?.state === "unreachable")
    .filter((hostname) => disrupts || hasWork(hostname));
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
    plan: {
      ...hideOldValues(plan(declared, observed, options)),
      hasRecentSnapshot: hasRecentSnapshot(context),
    },
  });
  const observeAll = async () => addKubeProxy(context, await observe(context, declared.nodes));
  let run = planFor(await observeAll());
  if (mode === "preview") return isOffline(run.observed) ? withoutChecks(run) : run;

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
