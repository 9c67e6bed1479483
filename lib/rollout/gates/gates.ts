/** Runs the gates that must pass before a node is disrupted. */

import pMap from "p-map";
import { RetryableError } from "../../util/errors.ts";
import type { RolloutChange } from "../health/halt.ts";
import type { Baseline } from "../model/baseline.ts";
import { retryUnlessMet } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, type NodeRef, nameOf } from "../model/declared.ts";
import { type Disruption, type Gate, gates, gateTable, type Rule } from "../model/gate-table.ts";
import { isSkippable, type SkipScope, skipAdvice, skippedGates } from "../model/skips.ts";
import { AdvisedError, orUnknown, RolloutError, type WaitOptions, waitFor } from "../model/wait.ts";
import {
  assertMembersDeclared,
  assertQuorumWithout,
  checkMembers,
  readMembership,
} from "../observe/etcd.ts";
import { etcdSatisfies, etcdServiceIn } from "../observe/etcd-rules.ts";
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
import { compareBeforeRemoval, passBaselineGate, recordInBaseline } from "./baseline.ts";
import { type Drain, drainNode, isStillDrained, removeStaleCordons } from "./drain.ts";
import { doHealthChecksPass, waitForHealthChecks } from "./health-checks.ts";
import { acquireLease, keepLease, renewLease } from "./lease.ts";
import { assertPeersAllow } from "./peers.ts";
import { ensureRecentSnapshot } from "./snapshot.ts";
import { isStorageHealthy, waitForHealthyStorage } from "./storage.ts";

/** Describes the disruption that is about to happen. */
export interface GateRequest {
  /** The kind of change, such as `reboot`. `gateTable` has a rule for each kind and gate. */
  readonly disruption: Disruption;
  readonly node: NodeRef;
  /** Decides which `skip/` names apply. */
  readonly skipScope: SkipScope;
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
  /** The ID of the current `pulumi up`, if any. */
  readonly runId?: string;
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
  readonly drain?: Drain;
  /** The boot IDs of the other nodes before storage was found healthy. */
  readonly peerBootIds?: PeerBootIds;
}

/** A comparison is repeated if the checks that follow it wait longer than this. */
const maxComparisonAgeSeconds = 10;
/** How often the gates start again before the cluster counts as too unsteady for a disruption. */
const maxRounds = 10;

const replicaHolders = "the nodes that hold replicas";
const noFacts: GateFacts = { hasReplicatedStorage: false, isReportedNotReady: false };

/**
 * The gates of one disruption. Each method does nothing unless the gate table requires its gate, so
 * a caller lists them all, in this order. `actions/change.ts` shows the whole sequence.
 *
 * A method throws a `RolloutError` if its gate does not pass in time, with the setting that skips
 * it, and a `StalePlanError` if the node has changed since it was planned.
 */
export class Gates {
  readonly #context: Context;
  readonly #request: GateRequest;
  readonly #required: ReadonlySet<Gate>;
  #facts: GateFacts;
  #releaseLease: (() => Promise<void>) | undefined;
  #baseline: Baseline | undefined;
  #waitedSeconds = 0;
  #rounds = 0;

  private constructor(context: Context, request: GateRequest, facts: GateFacts, required: Gate[]) {
    this.#context = context;
    this.#request = request;
    this.#facts = facts;
    this.#required = new Set(required);
  }

  /** Selects the gates from the table. That may need the Kubernetes API. */
  static async select(context: Context, request: GateRequest): Promise<Gates> {
    if (request.disruption !== "rollback") context.report({ type: "phase", phase: "checking" });
    const facts = await readFacts(context, request).catch(
      adviseSkipping(context, request, gatesThatNeedApi(request)),
    );
    return new Gates(context, request, facts, selectGates(context, request, facts));
  }

  /** For a machine that is not in a cluster. It only has to stay as it was planned. */
  static none(context: Context, request: GateRequest): Gates {
    return new Gates(context, request, noFacts, []);
  }

  /** The baseline as these gates left it. Undefined if there was no comparison. */
  get baseline(): Baseline | undefined {
    return this.#baseline;
  }

  /** Call `releaseLease` afterwards, whatever happens. */
  async takeLease(): Promise<void> {
    if (!this.#required.has("lease")) return;
    await acquireLease(this.#context, this.#request.node.hostname).catch(this.#advise("lease"));
    this.#releaseLease = keepLease(this.#context);
  }

  async releaseLease(): Promise<void> {
    await this.#releaseLease?.();
  }

  /** Waits until replicated storage is healthy, and then until the user's health checks pass. */
  async waitForStorageAndChecks(): Promise<void> {
    if (!this.#waitsForStorageOrChecks) return;
    const [context, request] = [this.#context, this.#request];
    // Storage cannot recover while a node is down or cordoned, and would hide that cause.
    await this.recheck();
    if (this.#required.has("lease")) await removeStaleCordons(context, request.node, request.peers);
    if (this.#waitsForStorage) {
      this.#facts = { ...this.#facts, peerBootIds: await readPeerBootIds(context, request) };
      await waitForHealthyStorage(context, request.node).catch(this.#advise("storage"));
    }
    if (this.#required.has("checks"))
      await waitForHealthChecks(context, request.node).catch(this.#advise("checks"));
  }

  /**
   * Waits until there is no regression, unless the change may pass a halt (health/halt.ts).
   *
   * @param change - Undefined for a change that is not a part of a rollout, or is made without the API.
   */
  async compareWithBaseline(change: RolloutChange | undefined): Promise<void> {
    if (!change || !this.#required.has("baseline")) return;
    this.#baseline = await passBaselineGate(this.#context, this.#request.peers, change, {
      followsStorageGate: this.#waitsForStorage,
      // After a wait, which may have taken an hour, no earlier comparison counts.
      sharesWithBatch: !this.#waitsForStorageOrChecks && this.#rounds === 0,
    }).catch(this.#advise("baseline"));
  }

  /** Like `compareWithBaseline`, for a node that is about to be removed. */
  async compareBeforeRemoval(): Promise<void> {
    const { node, peers } = this.#request;
    if (!this.#required.has("baseline")) return;
    // The cordon of a killed rollout costs replicas, which would count as a regression.
    if (this.#required.has("lease")) await removeStaleCordons(this.#context, node, peers);
    this.#baseline = await compareBeforeRemoval(this.#context, peers);
  }

  /** Takes an etcd snapshot if one is due, and waits until the other nodes and etcd are healthy. */
  async checkSnapshotPeersAndEtcd(): Promise<void> {
    const { clock } = this.#context;
    const start = clock.now();
    const hasWaited = this.#request.disruption !== "live" && (await this.#passChecks()).hasWaited;
    this.#waitedSeconds = hasWaited ? clock.now() - start : 0;
  }

  /**
   * Whether the results of the methods above no longer hold, because a later one had to wait.
   *
   * @throws {RolloutError} If that has happened too often.
   */
  async areOutOfDate(): Promise<boolean> {
    const context = this.#context;
    // One reading is enough. Repeating the whole wait could collide with each next backup.
    const isCurrent =
      (this.#waitedSeconds <= maxComparisonAgeSeconds || !this.#baseline) &&
      (!this.#waitsForStorage || (await isStorageHealthy(context))) &&
      (!this.#required.has("checks") || (await doHealthChecksPass(context)));
    if (isCurrent || ++this.#rounds < maxRounds) return !isCurrent;
    throw new RolloutError(
      `${nameOf(this.#request.node)} was not touched: ${maxRounds} times, one safety check failed ` +
        "while another was waited for. Run this again once phoebe status shows a calm cluster.",
    );
  }

  /** Cordons the node and evicts its pods. Nothing is compared after that: it costs replicas. */
  async drain(): Promise<void> {
    if (!this.#required.has("drain")) return;
    const [context, request] = [this.#context, this.#request];
    const drain = await drainNode(context, request.node, {
      before: request.disruption === "reset" ? "reset" : "reboot",
      checksStorage: !isSkipped(context, request, "storage"),
      recheck: () =>
        waitFor(context, replicaHolders, () => assertNoPeerRebooted(context, request, this.#facts)),
    }).catch(this.#advise("drain"));
    this.#facts = { ...this.#facts, drain };
    context.report({ type: "phase", phase: "checking" });
  }

  /**
   * Adds the change to the baseline that it was compared with. Call it before the first request.
   *
   * @returns False if there was no comparison.
   */
  async recordInBaseline(change: RolloutChange | undefined): Promise<boolean> {
    if (!change || !this.#baseline) return false;
    this.#baseline = await recordInBaseline(this.#context, change, this.#baseline);
    return true;
  }

  /** Call it immediately before each disruptive request. */
  readonly recheck: RecheckSafety = async () => {
    await this.#passChecks();
  };

  #passChecks() {
    const checks = checksFor(this.#context, this.#request, this.#required, this.#facts);
    return passTogether(this.#context, checks, (gate) => this.#advise(gate));
  }

  get #waitsForStorage(): boolean {
    return this.#required.has("storage") && this.#facts.hasReplicatedStorage;
  }

  get #waitsForStorageOrChecks(): boolean {
    return this.#waitsForStorage || this.#required.has("checks");
  }

  #advise(gate: Gate | undefined) {
    return adviseSkipping(this.#context, this.#request, gate ? [gate] : []);
  }
}

/** Runs `act` under the lease, for a disruption that needs no comparison, wait or drain. */
export async function withGates<T>(
  context: Context,
  request: GateRequest & { readonly disruption: "forget" | "rollback" | "verify" },
  act: (recheckSafety: RecheckSafety) => Promise<T>,
): Promise<T> {
  const gates = await Gates.select(context, request);
  await gates.takeLease();
  return act(gates.recheck).finally(() => gates.releaseLease());
}

/** The gates of a disruption that cannot pass without the Kubernetes API. */
export function gatesThatNeedApi({ disruption }: Pick<GateRequest, "disruption">): Gate[] {
  const needsOnlyTalos: readonly Gate[] = ["etcd", "snapshot"];
  return gates.filter(
    (gate) =>
      isSkippable(gate) && gateTable[disruption][gate] !== "-" && !needsOnlyTalos.includes(gate),
  );
}

/** Returns a handler that rethrows these gates' failure with the setting that skips them. */
export function adviseSkipping(
  { overrides }: Context,
  { skipScope }: Pick<GateRequest, "skipScope">,
  failed: readonly Gate[],
) {
  const skippable = failed.filter(isSkippable);
  return (error: unknown): never => {
    const hasOwnAdvice = error instanceof StalePlanError || error instanceof AdvisedError;
    const isFailure = error instanceof RolloutError && !hasOwnAdvice;
    if (isFailure && skippable.length > 0)
      error.message += `\n${skipAdvice(overrides.allow, skipScope, skippable)}`;
    throw error;
  };
}

async function readFacts(context: Context, request: GateRequest): Promise<GateFacts> {
  const { disruption, node } = request;
  const rules = gates
    .filter((gate) => !isSkipped(context, request, gate))
    .map((gate) => gateTable[disruption][gate]);
  // Only two rules need the API: "shared" depends on replicated storage, and "ready" on the Node.
  if (!rules.includes("shared") && !rules.includes("ready")) return noFacts;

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
  skippedGates(overrides.allow, skipScope).includes(gate);

function selectGates(context: Context, request: GateRequest, facts: GateFacts): Gate[] {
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
    context.log(`skipping the ${gate} gate for ${node.hostname}, as PHOEBE_ALLOW says`);
  }
  return applicable.filter((gate) => !isSkipped(context, request, gate));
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
  // An upgrade of Kubernetes and a restore need the whole control plane.
  const pausable = ["kubernetes", "resync"].includes(disruption) ? "worker" : "node";
  // A removal needs the API.
  const removal =
    disruption === "outage"
      ? ""
      : " If its disk is gone, remove its entry and run phoebe remove-node <hostname> --lost.";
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
    required.has("peers") && {
      gate: "peers",
      what: "the other nodes",
      helpTopic: "peers",
      hint: `To go on without a ${pausable}, set paused: true in its entry.`,
      run: () =>
        assertPeersAllow(context, {
          node: disruptedNode,
          peers,
          runId,
          reboots: request.reboots || disruption === "reset",
          wasUnverified: request.wasUnverified,
        }),
    },
    facts.peerBootIds !== undefined && {
      gate: "storage",
      what: replicaHolders,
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
      hint: `Bring the member back. Pausing the node does not help.${removal}`,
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
): Promise<{ readonly hasWaited: boolean }> {
  let rounds = 0;
  const round = async () => {
    rounds++;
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
    helpTopic: "peers",
    timeoutSeconds: 2 * context.cluster.nodeTimeoutSeconds,
  });
  return { hasWaited: rounds > 1 };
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
  if (!peerBootIds) return;
  for (const [peer, bootId] of await readPeerBootIds(context, request)) {
    if (bootId === peerBootIds.get(peer)) continue;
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
