/** Runs the gates that must pass before a node is disrupted. */

import pMap from "p-map";
import { RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, type NodeRef, nameOf } from "../model/declared.ts";
import {
  type Disruption,
  type Gate,
  gates,
  gateTable,
  type Rule,
  skippableGates,
} from "../model/gate-table.ts";
import { type SkipScope, skipAdvice, skippedGates } from "../model/skips.ts";
import { orUnknown, RolloutError, type WaitOptions, waitFor } from "../model/wait.ts";
import type { Baseline } from "../observe/baseline.ts";
import {
  assertMembersDeclared,
  assertQuorumWithout,
  checkMembers,
  readMembership,
} from "../observe/etcd.ts";
import { etcdSatisfies, etcdServiceIn } from "../observe/etcd-rules.ts";
import { retryUnlessMet } from "../model/conditions.ts";
import {
  anyApiServer,
  findNode,
  getNode,
  isNodeReady,
  listNodes,
  withApi,
} from "../observe/kubernetes.ts";
import { areAllApiServersDown } from "../observe/observe.ts";
import { findStorageSystems } from "../observe/storage/checks.ts";
import type { RolloutChange } from "../plan/changed-nodes.ts";
import {
  type Admitted,
  compareAroundRemoval,
  passBaselineGate,
  RegressionError,
} from "./baseline.ts";
import { type Drain, drainNode, isStillDrained, removeStaleCordons } from "./drain.ts";
import { assertNotHalted } from "./halt.ts";
import { waitForHealthChecks } from "./health-checks.ts";
import { acquireLease, renewLease, whileHoldingLease } from "./lease.ts";
import { ensureRecentSnapshot } from "./snapshot.ts";
import { isStorageHealthy, waitForHealthyStorage } from "./storage.ts";

/** Describes the disruption that is about to happen. */
export interface GateRequest {
  /** The kind of change, such as `reboot`. `gateTable` has a rule for each kind and gate. */
  readonly disruption: Disruption;
  readonly node: NodeRef;
  /** Decides which entries of `PHOEBE_SKIP_GATES` apply. */
  readonly skipScope: SkipScope;
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
  /** The ID of the current `pulumi up`, if any. */
  readonly runId?: string;
  /** Absent for a change that is not a part of a rollout, or that is made without the API. */
  readonly rollout?: RolloutChange;
  /** The version being upgraded to, such as `talos-v1.14.2`. It labels the etcd snapshot. */
  readonly newVersion?: string;
  /** Whether the node reboots, which stops its etcd member temporarily. */
  readonly reboots?: boolean;
  /** Whether the node was unverified before this change, which marks it as such too. */
  readonly wasUnverified?: boolean;
  /** Throws a `StalePlanError` if the node has changed since it was planned. */
  readonly assertUnchanged?: () => Promise<void>;
  /** For a wipe: throws if it would destroy data that the user has not named. */
  readonly assertNoDataLost?: () => Promise<void>;
  /** Runs after a failure, while the lease is still held. */
  readonly cleanUp?: () => Promise<void>;
}

/**
 * The cluster has changed since the action was planned, so the caller has to plan again. It is
 * thrown rather than returned, so that no action can overlook it and send its request.
 */
export class StalePlanError extends RolloutError {}

/** Checks the gates once more. Call it immediately before each disruptive request. */
export type RecheckSafety = () => Promise<void>;

type PeerBootIds = ReadonlyMap<NodeRef, string | undefined>;

/** The cluster state on which the selection and the results of the gates are based. */
interface GateFacts {
  readonly hasReplicatedStorage: boolean;
  readonly isReportedNotReady: boolean;
  readonly baseline?: Baseline;
  readonly drain?: Drain;
  /** The boot IDs of the other nodes before storage was found healthy. */
  readonly peerBootIds?: PeerBootIds;
}

/**
 * Takes the lease, waits for storage and health checks, and drains the node, as far as the disruption
 * requires, and then runs `act`. `act` must call `recheckSafety` immediately before each disruptive
 * request.
 *
 * @throws {StalePlanError} If the node has changed since it was planned.
 * @throws {RolloutError} If a gate does not pass in time. It names the setting that skips it.
 */
export async function withGates<T>(
  context: Context,
  request: GateRequest,
  act: (recheckSafety: RecheckSafety, baseline?: Baseline) => Promise<T>,
): Promise<T> {
  const { node, disruption } = request;
  if (disruption !== "rollback") context.report({ type: "phase", phase: "checking" });
  const advise = (gate: Gate | undefined) => adviseSkipping(context, request, gate ? [gate] : []);
  let facts = await readFacts(context, request).catch(
    adviseSkipping(context, request, gatesThatNeedApi(request)),
  );
  const required = selectGates(context, request, facts);
  const recheckSafety = () =>
    passTogether(context, checksFor(context, request, required, facts), advise);
  const waitsForStorage = required.has("storage") && facts.hasReplicatedStorage;

  const prepare = async () => {
    const waitsForHealth = waitsForStorage || required.has("checks");
    // What follows evicts pods, or lists the whole control plane as changed.
    if (waitsForHealth || required.has("drain") || disruption === "kubernetes")
      await recheckSafety();
    if (waitsForHealth && required.has("lease"))
      await removeStaleCordons(context, node, request.peers);
    if (waitsForStorage) facts = { ...facts, peerBootIds: await readPeerBootIds(context, request) };
    await waitForHealth(context, request, {
      storage: waitsForStorage,
      checks: required.has("checks"),
    });
    if (required.has("drain")) {
      const drain = await drainNode(context, node, {
        before: disruption === "reset" ? "reset" : "reboot",
        checksStorage: !isSkipped(context, request, "storage"),
      }).catch(advise("drain"));
      facts = { ...facts, drain };
      context.report({ type: "phase", phase: "checking" });
    }
  };
  const prepareAndAct = async (admitted?: Admitted) => {
    try {
      facts = { ...facts, baseline: admitted?.baseline };
      await prepare();
      await admitted?.recordChange();
      return await act(recheckSafety, admitted?.baseline);
    } catch (error) {
      if (context.signal.aborted) throw error;
      await request.cleanUp?.();
      await admitted?.forgetUndoneChange();
      throw error;
    }
  };
  // The comparison comes first and is never repeated, because a drain makes workloads unavailable.
  const run = async () => {
    const { rollout, peers } = request;
    if (!required.has("baseline")) return prepareAndAct();
    if (disruption === "reset") {
      // The cordon of a killed rollout keeps storage degraded, which would count as a regression.
      if (required.has("lease")) await removeStaleCordons(context, node, peers);
      return compareAroundRemoval(context, peers, prepareAndAct);
    }
    if (!rollout) return prepareAndAct();
    const change = { ...rollout, precedesStorageGate: waitsForStorage };
    return prepareAndAct(await passBaselineGate(context, peers, change).catch(advise("baseline")));
  };
  if (!required.has("lease")) return run();
  await acquireLease(context, node.hostname).catch(advise("lease"));
  return whileHoldingLease(context, run);
}

/** Waits until storage is healthy and the user's checks pass, both at the same time. */
async function waitForHealth(
  context: Context,
  request: GateRequest,
  required: Record<"storage" | "checks", boolean>,
): Promise<void> {
  const { node } = request;
  const advise = (gate: Gate) => adviseSkipping(context, request, [gate]);
  for (;;) {
    if (required.storage) await waitForHealthyStorage(context, node).catch(advise("storage"));
    if (!required.checks) return;
    const { hasWaited } = await waitForHealthChecks(context, node).catch(advise("checks"));
    // One reading is enough. Repeating the whole wait could collide with each next backup.
    if (!hasWaited || !required.storage || (await isStorageHealthy(context))) return;
  }
}

/** The gates of a disruption that cannot pass without the Kubernetes API. */
export function gatesThatNeedApi({ disruption }: Pick<GateRequest, "disruption">): Gate[] {
  const needsOnlyTalos: readonly Gate[] = ["etcd", "snapshot"];
  return skippableGates.filter(
    (gate) => gateTable[disruption][gate] !== "-" && !needsOnlyTalos.includes(gate),
  );
}

/** Returns a handler that rethrows these gates' failure with the setting that skips them. */
export function adviseSkipping(
  { overrides }: Context,
  { skipScope }: Pick<GateRequest, "skipScope">,
  failed: readonly Gate[],
) {
  const skippable = failed.filter((gate) => skippableGates.includes(gate));
  return (error: unknown): never => {
    const hasOwnAdvice = error instanceof StalePlanError || error instanceof RegressionError;
    const isFailure = error instanceof RolloutError && !hasOwnAdvice;
    if (isFailure && skippable.length > 0)
      error.message += `\n${skipAdvice(overrides.skipGates, skipScope, skippable)}`;
    throw error;
  };
}

async function readFacts(context: Context, request: GateRequest): Promise<GateFacts> {
  const { disruption, node } = request;
  const rules = gates
    .filter((gate) => !isSkipped(context, request, gate))
    .map((gate) => gateTable[disruption][gate]);
  // Only two rules need the API: "shared" depends on replicated storage, and "ready" on the Node.
  if (!rules.includes("shared") && !rules.includes("ready"))
    return { hasReplicatedStorage: false, isReportedNotReady: false };

  return withApi(context, async (api) => {
    const [systems, nodes] = await Promise.all([findStorageSystems(api), listNodes(api)]);
    const kubeNode = findNode(nodes, node);
    return {
      hasReplicatedStorage: systems.length > 0 && nodes.some((other) => other !== kubeNode),
      isReportedNotReady:
        rules.includes("ready") && kubeNode !== undefined && !isNodeReady(kubeNode),
    };
  });
}

const isSkipped = ({ overrides }: Context, { skipScope }: GateRequest, gate: Gate) =>
  skippedGates(overrides.skipGates, skipScope).includes(gate);

function selectGates(context: Context, request: GateRequest, facts: GateFacts): Set<Gate> {
  const { disruption, node, newVersion } = request;
  const hasChecks = Boolean(context.cluster.healthChecks?.length);
  // A new cluster has no peers, and none of the objects that the checks are about.
  const isIdle = (gate: Gate) => gate === "checks" && (!hasChecks || request.peers.length === 0);
  const ruleApplies: Record<Rule, boolean> = {
    "-": false,
    always: true,
    cp: isControlPlane(node),
    shared: isControlPlane(node) || facts.hasReplicatedStorage || hasChecks,
    ready: !facts.isReportedNotReady,
    version: newVersion !== undefined,
  };
  const applicable = gates.filter(
    (gate) => ruleApplies[gateTable[disruption][gate]] && !isIdle(gate),
  );
  for (const gate of applicable.filter((gate) => isSkipped(context, request, gate))) {
    context.log(`skipping the ${gate} gate for ${node.hostname}, as PHOEBE_SKIP_GATES says`);
  }
  return new Set(applicable.filter((gate) => !isSkipped(context, request, gate)));
}

interface Check extends WaitOptions {
  /** The gate to skip if this check keeps failing. */
  readonly gate?: Gate;
  readonly what: string;
  readonly run: () => Promise<void>;
}

/**
 * Lists the checks that `recheckSafety` runs. etcd comes last, so that its result is the most
 * recent.
 */
function checksFor(
  context: Context,
  request: GateRequest,
  required: ReadonlySet<Gate>,
  facts: GateFacts,
): Check[] {
  const { node, disruption, peers, runId } = request;
  const disruptedNode = disruption === "kubernetes" ? undefined : node;
  const checks: (Check | false)[] = [
    required.has("snapshot") && {
      gate: "snapshot",
      what: "an etcd snapshot",
      helpTopic: "etcd",
      run: () => ensureRecentSnapshot(context, request.newVersion ?? `removing-${node.hostname}`),
    },
    { what: nameOf(node), run: () => assertFactsUnchanged(context, request, facts) },
    required.has("data") && {
      what: "the data on the node",
      helpTopic: "storage",
      run: async () => request.assertNoDataLost?.(),
    },
    required.has("halt") && {
      gate: "halt",
      what: "the other nodes",
      helpTopic: "halted",
      hint: "To go on without a node, set paused: true in its entry.",
      run: () =>
        assertNotHalted(context, {
          node: disruptedNode,
          peers,
          runId,
          reboots: request.reboots || disruption === "reset",
          baseline: facts.baseline,
          wasUnverified: request.wasUnverified,
        }),
    },
    facts.peerBootIds !== undefined && {
      gate: "storage",
      what: "the nodes that hold replicas",
      helpTopic: "storage",
      run: () => assertNoPeerRebooted(context, request, facts),
    },
    required.has("lease") && {
      gate: "lease",
      what: "the lease to be renewed",
      helpTopic: "api",
      run: () => renewLease(context),
    },
    required.has("etcd") && {
      gate: "etcd",
      what: disruptedNode ? `etcd to have quorum without ${node.hostname}` : "etcd to be healthy",
      helpTopic: "etcd",
      hint: "Bring the member back, or remove its node. Pausing the node does not help.",
      run: () => assertEtcdAllows(context, request),
    },
  ];
  return checks.filter((check) => check !== false);
}

/**
 * Waits until all checks pass in a row without a retry. Whenever a check has to wait, the results
 * of the earlier checks are out of date, so the sequence starts again.
 */
async function passTogether(
  context: Context,
  checks: readonly Check[],
  advise: (gate: Gate | undefined) => (error: unknown) => never,
): Promise<void> {
  const round = async () => {
    for (const check of checks) {
      let attempts = 0;
      const run = () => {
        attempts++;
        return check.run();
      };
      await waitFor(context, check.what, run, check).catch(advise(check.gate));
      if (attempts > 1) throw new RetryableError(`checking again after the wait for ${check.what}`);
    }
  };
  await waitFor(context, "all safety checks to pass together", round, {
    helpTopic: "halted",
    timeoutSeconds: 2 * context.cluster.nodeTimeoutSeconds,
  });
}

/** Checks that the facts by which the gates were selected or passed are still true. */
async function assertFactsUnchanged(
  context: Context,
  { node, disruption, assertUnchanged }: GateRequest,
  facts: GateFacts,
) {
  await assertUnchanged?.();
  if (disruption === "outage") await assertOutage(context, node);
  if (!facts.isReportedNotReady && !facts.drain) return;
  const kubeNode = await getNode(await anyApiServer(context), node);
  if (kubeNode && facts.drain && !isStillDrained(kubeNode, facts.drain))
    throw new StalePlanError(`${nameOf(node)} was uncordoned after its drain. Run this again.`);
  if (kubeNode && facts.isReportedNotReady && isNodeReady(kubeNode))
    throw new StalePlanError(`${nameOf(node)} has become Ready. Run this again.`);
}

/** Checks that every API server is still down, which is what allows skipping most gates. */
async function assertOutage(context: Context, { address }: NodeRef): Promise<void> {
  // The API server of an undeclared node may be serving. Only a running etcd can list such nodes,
  // but without one, this node is already down and cannot be disrupted further.
  const etcd = etcdServiceIn(await context.talos.services(address));
  if (etcdSatisfies(etcd, "is running")) {
    const members = await context.talos.etcdMembers(address);
    assertMembersDeclared(context, { members, talosEndpoint: address });
  }
  if (!(await areAllApiServersDown(context)))
    throw new StalePlanError("An API server is running again. Run this again.");
}

async function readPeerBootIds(
  { talos }: Context,
  { node, peers }: GateRequest,
): Promise<PeerBootIds> {
  const others = peers.filter(({ hostname }) => hostname !== node.hostname);
  const read = async (peer: NodeRef) =>
    [peer, await orUnknown(talos.bootId(peer.address))] as const;
  return new Map(await pMap(others, read, { concurrency: 8 }));
}

/**
 * Fails if another node has rebooted since the storage check, because it then has replicas to
 * rebuild. The storage check itself cannot be repeated: the drain has degraded storage.
 */
async function assertNoPeerRebooted(
  context: Context,
  request: GateRequest,
  { peerBootIds }: GateFacts,
) {
  for (const [peer, bootId] of await readPeerBootIds(context, request)) {
    if (bootId === peerBootIds?.get(peer)) continue;
    if (!bootId) throw new RetryableError(`${nameOf(peer)} is unreachable`);
    throw new StalePlanError(
      `${nameOf(peer)} may have rebooted since storage was checked. Run this again.`,
    );
  }
}

async function assertEtcdAllows(
  context: Context,
  { disruption, node, reboots = false }: GateRequest,
): Promise<void> {
  if (disruption !== "kubernetes") return assertQuorumWithout(context, node, reboots);
  const membership = await readMembership(context, node);
  assertMembersDeclared(context, membership);
  retryUnlessMet(await checkMembers(context, membership));
}
