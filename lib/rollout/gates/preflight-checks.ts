/**
 * Finds, in advance and on all nodes, everything that would stop a plan's changes. A preview shows
 * the results as warnings, and the `preflight` step fails with them. This only gives the user early
 * notice: the gates, which run right before each change, decide what is safe.
 */

import pMap from "p-map";
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode, Pod } from "../../clients/kubernetes/types.ts";
import { timeoutSecondsOf } from "../../config/health-checks.ts";
import { isAllowed } from "../../config/overrides.ts";
import type { Refusal } from "../../storage/system.ts";
import { abbreviate } from "../../util/strings.ts";
import { nameOfFault, severitiesOf, worseThan } from "../health/faults.ts";
import { ownerOf } from "../health/workloads.ts";
import { unmet } from "../model/conditions.ts";
import { allowedIn, type ReadContext } from "../model/context.ts";
import { hostnamesOf, isControlPlane, type NodeRef } from "../model/declared.ts";
import type { Gate } from "../model/gate-table.ts";
import { findNode } from "../model/node-names.ts";
import { hasOurCordon } from "../model/node-state.ts";
import type { EtcdMembers, ExpectedStop, PreflightResult, PreflightScope } from "../model/plan.ts";
import { controllerOf } from "../model/pods.ts";
import { skipsIn } from "../model/skips.ts";
import { listBudgets } from "../observe/budgets.ts";
import { readHealthChecks } from "../observe/health-checks.ts";
import { isNodeReady, listNodes } from "../observe/kubernetes.ts";
import { readBaseline } from "../observe/read-baseline.ts";
import {
  asAwaited,
  awaitedIn,
  findDrainBlockers,
  readStorage,
  type StorageCondition,
} from "../observe/storage/checks.ts";
import { allowPermanentlyOrForRun } from "../stop/override-remedies.ts";
import type { Stop } from "../stop/stop.ts";
import {
  type AbsentNode,
  absenceStopOf,
  blockedAmong,
  describeAbsence,
  findAbsentNodes,
} from "./absent-nodes.ts";
import {
  findEvictionObstacles,
  obstacleSecondsOf,
  obstaclesBlockDrain,
  planDrain,
} from "./evictions.ts";
import {
  findClosedBudgets,
  type PlannedDrains,
  predictDrainBlocker,
  readRefusalsBeforeCordon,
  storageBlocksDrain,
  withDrainBlockers,
} from "./storage-budgets.ts";

/**
 * Reads what would stop the planned changes, except the problems that the user allows.
 *
 * @throws {RetryableError} If a request to Kubernetes fails.
 */
export async function runPreflightChecks(
  context: ReadContext,
  api: KubernetesClient,
  scope: PreflightScope,
): Promise<PreflightResult> {
  const nodes = await listNodes(api);
  // Any `skip/` entry counts here, because the gate itself decides whether the entry still applies.
  const skips = skipsIn(context.overrides.allow);
  const skippedOn = (gate: Gate) => hostnamesOf(skips.filter((skip) => skip.gate === gate));
  // A NotReady node reboots without a drain, and without waiting for storage or health checks.
  const rebooted = scope.reboots.filter((node) => {
    const kubeNode = findNode(nodes, node);
    return kubeNode && isNodeReady(kubeNode);
  });
  // A check of the whole cluster is left out if the user skips its gate on any node.
  const applies = (gate: Gate) => rebooted.length > 0 && skippedOn(gate).length === 0;
  // Without a reboot in the scope, it is a config that restarts etcd.
  const needsQuorum = scope.reboots.length > 0 ? applies("etcd") : skippedOn("etcd").length === 0;
  const drained = rebooted.filter(({ hostname }) => !skippedOn("drain").includes(hostname));

  const budgets = drained.length > 0 ? await listBudgets(api) : [];
  const planned = { drained, nodes, budgets };
  const readRefusals = (node: NodeRef) =>
    readRefusalsBeforeCordon(api, node, planned, context.clusterClock.now());
  const refusals = (await pMap(drained, readRefusals, { concurrency: 8 })).flat();
  const readDrain = (node: NodeRef) =>
    predictDrain(context, api, node, planned, { checksStorage: applies("storage") });
  const [drains, ...others] = await Promise.all([
    pMap(drained, readDrain, { concurrency: 8 }),
    skippedOn("peers").length > 0 ? [] : findAbsenceStops(context, scope, nodes),
    scope.twoMembers && needsQuorum ? [quorumStop(context, scope.twoMembers)] : [],
    // Skip storage while phoebe has a node cordoned. That cordon keeps storage degraded, and the
    // run removes the cordon before it checks storage.
    applies("storage") && nodes.length > 1 && !nodes.some(hasOurCordon)
      ? findStorageStops(context, api, refusals, planned)
      : [],
    applies("checks") ? findHealthCheckStops(context, api) : [],
  ]);
  const allowed = allowedIn(context);
  return {
    stops: [...others.flat(), ...drains.flatMap(({ stops }) => stops)].filter(
      ({ name }) => !name || !isAllowed(allowed, name),
    ),
    warnings: [
      ...refusals.map(({ fact }) => `${fact}. The run has to wait for that`),
      ...drains.flatMap(({ warnings }) => warnings),
    ],
  };
}

/** Wraps a stop that waiting cannot clear. `name` is that of its override, if there is one. */
const lasting = (stop: Stop, name?: string): ExpectedStop => ({
  id: JSON.stringify(stop),
  stop,
  name,
  waitSeconds: 0,
});

function quorumStop({ overrides }: ReadContext, source: EtcdMembers["source"]): ExpectedStop {
  const name = "quorum/two-nodes";
  const remedies = allowPermanentlyOrForRun(name, overrides.allow);
  return lasting({ code: "two-members", about: source, remedies }, name);
}

/** Returns a stop for each required node that is still unreachable. The plan has waited for it. */
async function findAbsenceStops(
  context: ReadContext,
  { absent, reboots, upgradesKubernetes }: PreflightScope,
  nodes: readonly KubernetesNode[],
): Promise<ExpectedStop[]> {
  const stopFor = (absence: AbsentNode): ExpectedStop => {
    const { node } = absence;
    // These changes need every control plane node, so pausing this one would not help.
    const isNeededMember =
      isControlPlane(node) && (upgradesKubernetes || reboots.some(isControlPlane));
    const stop: Stop = absence.answersAt
      ? absenceStopOf([absence])
      : {
          code: isNeededMember ? "no-answer" : "node-absent",
          nodes: [node],
          portBlocked: blockedAmong([absence]),
          facts: [describeAbsence(absence)],
          remedies: absence.lockOut,
        };
    return { id: node.hostname, stop, waitSeconds: 0 };
  };
  return (await findAbsentNodes(context, absent, nodes)).map(stopFor);
}

/**
 * Returns a stop for each storage problem, except those that have appeared during an unfinished
 * rollout. Those are regressions, which halt the rollout with other advice.
 */
async function findStorageStops(
  context: ReadContext,
  api: KubernetesClient,
  refusals: readonly Refusal[],
  drains: PlannedDrains,
): Promise<ExpectedStop[]> {
  const problems = awaitedIn(await readStorage(context, api));
  const baseline = problems.length > 0 ? await readBaseline(api) : undefined;
  const regressions = baseline?.changes.length
    ? worseThan(severitiesOf(baseline.faults), problems)
    : [];
  const stopFor = async (problem: StorageCondition): Promise<ExpectedStop> => {
    const name = nameOfFault(problem);
    const remedies = allowPermanentlyOrForRun(name, context.overrides.allow);
    const predicted = await predictDrainBlocker(api, problem, drains, context.clusterClock.now());
    return {
      ...asAwaited(problem, context.cluster.storageTimeoutSeconds),
      stop: withDrainBlockers(
        { code: "storage-degraded", facts: [problem.message], remedies },
        predicted ? [predicted] : refusals,
      ),
      // Offer no override if the problem will block a drain, where the run would stop anyway.
      name: predicted ? undefined : name,
      mayBeRecovering: problem.mayBeRecovering,
    };
  };
  return Promise.all(problems.filter((problem) => !regressions.includes(problem)).map(stopFor));
}

async function findHealthCheckStops(
  { cluster }: ReadContext,
  api: KubernetesClient,
): Promise<ExpectedStop[]> {
  const { healthChecks = [] } = cluster;
  return unmet(await readHealthChecks(api, healthChecks)).map(({ subject, message }) => ({
    id: subject.name,
    stop: { code: "health-check-fails", facts: [message] },
    waitSeconds: timeoutSecondsOf(healthChecks),
  }));
}

/** Predicts what would stop one node's drain, and warns of what the drain does to its pods. */
async function predictDrain(
  context: ReadContext,
  api: KubernetesClient,
  node: NodeRef,
  { nodes, budgets }: PlannedDrains,
  { checksStorage }: { readonly checksStorage: boolean },
): Promise<PreflightResult> {
  const { hostname } = node;
  // On a single-node cluster, it is obvious that all pods go down, so there is no warning.
  if (nodes.length === 1) return { stops: [], warnings: [] };
  const kubeNode = findNode(nodes, node) as KubernetesNode;
  const plan = await planDrain(api, kubeNode, nodes, "reboot", context.clusterClock.now());
  const blockers = checksStorage ? await findDrainBlockers(api, kubeNode.metadata.name, plan) : [];
  const stops = blockers.length > 0 ? [lasting(storageBlocksDrain({ hostname }, blockers))] : [];
  const warnings: string[] = [];

  const switchovers = findClosedBudgets(plan.evicted, budgets).flatMap(
    ({ system, budget }) => system.budgets.switchoverOf?.(budget) ?? [],
  );
  if (switchovers.length > 0 && blockers.length === 0)
    warnings.push(
      `${hostname}: these databases will switch over to a replica, which pauses their ` +
        `writes: ${switchovers.join(", ")}`,
    );

  for (const obstacle of findEvictionObstacles(plan.evicted, budgets)) {
    const { name, message, clears } = obstacle;
    if (isAllowed(allowedIn(context), name)) continue;
    if (clears === "during the drain") {
      warnings.push(
        `${hostname}: ${message}. Its operator has to move the pod during the drain. If the ` +
          `operator does not move it, the override ${name} lets phoebe delete the pod`,
      );
    } else {
      const stop = obstaclesBlockDrain({ hostname }, [obstacle], context.overrides.allow);
      const waitSeconds = clears === "never" ? 0 : obstacleSecondsOf(context.cluster);
      stops.push({ id: `${hostname} ${name}`, stop, name, waitSeconds });
    }
  }

  if (plan.staying.length > 0)
    warnings.push(
      `${hostname}: these pods cannot move, so they go down with the node, even ` +
        `if they have a PodDisruptionBudget: ${describeWorkloads(plan.staying)}`,
    );
  return { stops, warnings };
}

/**
 * Names the workloads of these pods, each once, as in `api, web in shop; db in data`. A pod without
 * a controller is listed by its own name.
 */
function describeWorkloads(pods: readonly Pod[]): string {
  const workloadOf = (pod: Pod) =>
    controllerOf(pod) ? ownerOf(pod).replace(/.*\//, "") : pod.metadata.name;
  const groups = [...Map.groupBy(pods, ({ metadata }) => metadata.namespace)].map(
    ([namespace, members]) =>
      `${abbreviate([...new Set(members.map(workloadOf))])} in ${namespace}`,
  );
  return abbreviate(groups, "; ");
}
