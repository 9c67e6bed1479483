/** Waits for a node after a change. health/verification.ts decides which conditions fail it. */

import type { SystemState } from "../../clients/talos/api.ts";
import type { NodeMetadata } from "../../machine-config/node-metadata.ts";
import { failedAs, RetryableError } from "../../util/errors.ts";
import { reportUncordoned } from "../gates/drain.ts";
import { withGates } from "../gates/gates.ts";
import { quoteFault } from "../health/facts.ts";
import { allowFaults, mayAwaitConfig, withoutAllowed } from "../health/faults.ts";
import { findFaults, selectEarlierFaults } from "../health/verification.ts";
import type { Condition } from "../model/conditions.ts";
import { failing, isEssential, retryUnlessMet, UnmetError, unmet } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { allowedIn } from "../model/context.ts";
import type { NodeRef, NodeSpec } from "../model/declared.ts";
import { nameOf } from "../model/declared.ts";
import { applyTransition, completeChange, pendingReadingOf } from "../model/node-state.ts";
import type { NodeReading } from "../model/reading.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { repairScopeOf } from "../model/skips.ts";
import type { ConfigAfterUpgrade } from "../model/step.ts";
import type { WaitOptions } from "../model/wait.ts";
import { retryIfAny, sleep, waitFor } from "../model/wait.ts";
import { explainNode } from "../observe/causes.ts";
import { getNode, withApi } from "../observe/kubernetes.ts";
import { configCondition, restartConditions } from "../observe/node-conditions.ts";
import { identify } from "../observe/observe.ts";
import { findInKubernetes, readNodeHealth, readOsSettingConditions } from "../observe/read-node.ts";
import { StopError, TimeoutError } from "../stop/error.ts";
import type { NextStep } from "../stop/next-step.ts";
import type { Stop } from "../stop/stop.ts";
import { otherNodeFact } from "../validation/identity.ts";
import { applyNodeMetadata, metadataToApply } from "./node-metadata.ts";
import { assertNotTakenOver } from "./pending-change.ts";
import { probesAfter, runProbes } from "./probes.ts";
import { persistActiveConfig } from "./send-config.ts";

/** What a node has to satisfy after a change. */
export interface Verification {
  /** The config that has to be active. */
  readonly config: string;
  /** The other configs whose secrets a component's error may quote. */
  readonly otherConfigs?: readonly string[];
  /** The node's health before the change. If undefined, only essential faults count. */
  readonly before: NodeReading | undefined;
  /**
   * Whose change is pending on the Node, if any.
   *
   * - `own`: this process's change. Verification stops if another run begins a change.
   * - `earlier`: an earlier run's change. The health recorded with that change replaces `before`.
   * - `ignored`: any pending change is ignored, and stays pending.
   */
  readonly pending: "own" | "earlier" | "ignored";
  /** Whether `before` was recorded by an earlier run. */
  readonly isResumed?: boolean;
  /** Whether the change can neither have repaired nor have broken a service. */
  readonly isHarmless?: boolean;
  /** The config change that follows an upgrade. Faults that it may fix are ignored until then. */
  readonly awaitedConfig?: ConfigAfterUpgrade;
  /** How much later the node has to pass again. The default is `phoebe:minReadySeconds`. */
  readonly minReadySeconds?: number;
  /** Whether a crash loop ends the wait at once, because no earlier config can be its cause. */
  readonly failsFast?: boolean;
  /**
   * How long a probe may keep failing on an otherwise healthy node, before that ends the wait. If
   * absent, the probe has until the timeout.
   */
  readonly probeSeconds?: number;
  /** The labels and taints to give a worker's Node. If absent, they are left alone. */
  readonly metadata?: NodeMetadata;
  /** How long to wait beyond `phoebe:nodeTimeout`. */
  readonly extraSeconds?: number;
}

/** A node has failed verification because of these conditions. */
export class VerificationError extends StopError {
  readonly faults: readonly Condition[];

  constructor(stop: Stop, faults: readonly Condition[]) {
    super(stop);
    this.faults = faults;
  }
}

/**
 * Waits until the node has a new boot ID.
 *
 * @throws {StopError} If it boots into maintenance mode, or does not return in time.
 */
export async function waitForReboot(
  context: Context,
  node: NodeRef,
  previousBootId: string | undefined,
  options?: WaitOptions,
) {
  const check = async () => {
    const bootId = await context.talos.bootId(node.address).catch(async (error) => {
      if (failedAs(error, "unavailable") || (await identify(context, node)).state !== "maintenance")
        throw error;
      throw new StopError({
        code: "back-in-maintenance",
        nodes: [node],
        steps: [{ action: "reinstall", address: node.address }],
      });
    });
    if (bootId === previousBootId) throw new RetryableError("it has not rebooted yet");

    const hostname = await context.talos.hostname(node.address);
    if (hostname !== node.hostname) throw new RetryableError(otherNodeFact(node.address, hostname));
  };
  context.report({ type: "phase", phase: "rebooting" });
  await waitFor(context, `${nameOf(node)} to come back`, check, {
    code: "node-not-back",
    nodes: [node],
    ...options,
  });
  context.report({ type: "changed", change: { type: "reboot" } });
}

/** Reads a node's Talos image and configs. It retries until the node answers. */
export async function readSystemState(context: Context, node: NodeRef): Promise<SystemState> {
  const read = () => context.talos.systemStates([node.address]);
  return (await waitFor(context, nameOf(node), read))[0] as SystemState;
}

/**
 * How many checks in a row must show an unrecoverable fault, or a failed probe, to end the wait.
 */
const finalReadings = 3;

/**
 * Waits until a node is healthy, and is healthy again `minReadySeconds` later, without a restart in
 * between. The node need not be healthy all that time, because real health checks flap under load.
 * The probes (probes.ts) run in between, each until it has passed once.
 *
 * @throws {VerificationError} Quotes the failing component.
 */
export async function verifyNode(
  context: Context,
  node: NodeRef,
  verification: Verification,
): Promise<void> {
  const { config, otherConfigs = [], extraSeconds = 0, probeSeconds = Infinity } = verification;
  const { minReadySeconds = context.cluster.minReadySeconds } = verification;
  const quote = (faults: readonly Condition[]) => [
    ...new Set(faults.map((fault) => quoteFault(fault, [config, ...otherConfigs]))),
  ];
  const isFinal = ({ isFinal, type }: Condition) =>
    isFinal && (verification.failsFast || type === "OsSettingEffective");
  context.report({ type: "phase", phase: "verifying" });

  let last: Judgement = { faults: [], excused: [] };
  let timesFinal = 0;
  let firstStarts: Judgement["starts"];
  /** The start times of the consecutive failed probe runs. Any other fault resets the list. */
  let probeFailures: number[] = [];
  const read = async () => {
    last = await readAndJudge(context, node, verification, firstStarts);
    if (last.faults.some(({ type }) => type === "Stable")) firstStarts = undefined;
    timesFinal = last.faults.some(isFinal) ? timesFinal + 1 : 0;
    if (timesFinal >= finalReadings) throw failure(quote(last.faults.filter(isFinal)));
    if (last.faults.length === 0) return;
    probeFailures = [];
    // Slow down: each check sends many requests, to a node that may be starting.
    await sleep(context, 1);
    throw new UnmetError(quote(last.faults));
  };
  const failure = (facts: Stop["facts"]) => {
    const steps = stepsForFaults(context, node, last.faults);
    return new VerificationError(
      { code: "verification-failed", nodes: [node], facts, steps },
      last.faults,
    );
  };
  const probed: Condition[] = [];
  const probe = async () => {
    const { before } = last;
    const types = probesAfter(before).filter((type) => !probed.some((each) => each.type === type));
    const startedAt = context.clock.now();
    const conditions = await runProbes(context, node, config, types);
    const allow = allowedIn(context);
    const faults = findFaults(conditions, { before, earlier: "inessential", allow });
    probed.push(...conditions.filter((each) => !faults.includes(each)));
    last = { ...last, faults };
    if (faults.length === 0) return;
    probeFailures = failing(faults).length > 0 ? [...probeFailures, startedAt] : [];
    const failedSeconds = startedAt - (probeFailures[0] ?? startedAt);
    if (probeFailures.length >= finalReadings && failedSeconds >= probeSeconds)
      throw failure(quote(faults));
    throw new UnmetError(quote(faults));
  };
  let readAgainAt: number | undefined;
  const check = async () => {
    await read();
    if (minReadySeconds > 0 && !firstStarts) {
      firstStarts = last.starts;
      readAgainAt = context.clock.now() + minReadySeconds;
      context.log(`${node.hostname} is healthy; checking again in ${minReadySeconds} s`);
    }
    await probe();
    if (readAgainAt === undefined) return;
    await sleep(context, Math.max(0, readAgainAt - context.clock.now()));
    readAgainAt = undefined;
    await read();
  };

  await waitFor(context, `${nameOf(node)} to be healthy`, check, {
    code: "verification-failed",
    timeoutSeconds: context.cluster.nodeTimeoutSeconds + extraSeconds + minReadySeconds,
    explain: () => explainNode(context, node, otherConfigs, last.faults),
  }).catch((error) => {
    throw error instanceof TimeoutError ? failure(error.stop.facts) : error;
  });
  const kind = verification.before?.isNew ? "a problem" : "an earlier problem";
  const excused = [...last.excused, ...unmet(probed)];
  warnOf(context, `${node.hostname} has ${kind}`, excused, [config, ...otherConfigs]);
}

/** Returns the advice for these faults. No override is offered if any fault is essential. */
function stepsForFaults(
  { overrides }: Context,
  { hostname }: NodeRef,
  faults: readonly Condition[],
): NextStep[] {
  if (!faults.some(isEssential)) return allowFaults(faults, overrides.allow);
  const hasBrokenEtcd = faults.some(({ subject }) => subject.part === "etcd");
  return hasBrokenEtcd
    ? [{ action: "remove-node", because: "beyond-repair", hostnames: [hostname] }]
    : [];
}

/** The result of checking a node once. */
interface Judgement {
  readonly faults: readonly Condition[];
  /** The conditions that are False, but do not fail verification. */
  readonly excused: readonly Condition[];
  /** Identifies the current run of each service and static pod. Absent if they were not read. */
  readonly starts?: Readonly<Record<string, string>>;
  /** The earlier health that the node was compared with. */
  readonly before?: NodeReading;
}

/**
 * Reads a node's conditions once, and decides which of them fail verification.
 *
 * @param firstStarts - The `starts` of the first check that passed. Any restart since is a fault.
 */
async function readAndJudge(
  context: Context,
  node: NodeRef,
  verification: Verification,
  firstStarts: Judgement["starts"],
): Promise<Judgement> {
  const { config, pending, isHarmless = false, awaitedConfig } = verification;
  const kubernetes = await findInKubernetes(context, node);
  const { api, kubeNode } = kubernetes;
  if (pending === "own") assertNotTakenOver(context, node, kubeNode);
  const before = (pending === "earlier" && pendingReadingOf(kubeNode)) || verification.before;
  // Set a worker's taints first, because a Talos controller on it fails until they are set.
  if (api && kubeNode) await applyNodeMetadata(api, kubeNode, verification.metadata);

  const isAwaited = (fault: Condition) =>
    awaitedConfig &&
    (mayAwaitConfig(fault) || awaitedConfig.replacedOsSettings.includes(fault.subject.part ?? ""));
  const faultsIn = (conditions: readonly Condition[], hasRebooted: boolean, active?: string) =>
    findFaults(conditions, {
      before,
      active,
      earlier: selectEarlierFaults(node, { hasRebooted, isHarmless }),
      allow: allowedIn(context),
    }).filter((fault) => !isAwaited(fault));

  const { conditions, inDepth } = await readNodeHealth(context, node, kubernetes, {
    before,
    isResumed: verification.isResumed || pending === "earlier",
    unless: (first) => faultsIn(first, false).some(isEssential),
  });
  if (!inDepth) {
    const faults = faultsIn(conditions, false);
    // The config was not read, so the node cannot pass, even if the user allows the failed request.
    return { faults: faults.length > 0 ? faults : unmet(conditions), excused: [] };
  }
  const { active, bootId, starts } = inDepth;
  const all = [
    ...conditions,
    configCondition(node, active, config),
    ...restartConditions(node, firstStarts ?? {}, starts),
  ];
  const faults = faultsIn(all, bootId !== before?.bootId, active);
  return { faults, excused: failing(all).filter((each) => !faults.includes(each)), starts, before };
}

/** Logs warnings for faults that the current change has not caused, and that do not fail it. */
function warnOf(
  context: Context,
  heading: string,
  faults: readonly Condition[],
  configs: readonly string[],
): void {
  for (const message of new Set(faults.map((fault) => quoteFault(fault, configs))))
    context.log(`warning: ${heading}: ${message}`);
}

/** Records that a node has passed verification with a config, and removes phoebe's cordon. */
export function markVerified(
  context: Context,
  node: NodeRef,
  config: string,
  pending: Verification["pending"],
): Promise<void> {
  return withApi(context, async (api) => {
    const kubeNode = await getNode(api, node);
    if (!kubeNode) return;
    if (pending === "own") assertNotTakenOver(context, node, kubeNode);
    await applyTransition(api, kubeNode, completeChange(config));
    reportUncordoned(context, node.hostname, kubeNode);
  });
}

/**
 * Waits until a config is active, and the required volumes, kernel modules and sysctls have taken
 * effect. Other such settings only cause warnings. Unlike `verifyNode`, this needs no cluster.
 *
 * @param required - The IDs of the settings that have to take effect.
 */
export function verifyConfig(
  context: Context,
  node: NodeRef,
  config: string,
  required: readonly string[],
): Promise<void> {
  const check = async () => {
    const { active } = await context.talos.configs(node.address);
    retryUnlessMet([configCondition(node, active, config)]);

    const settings = await readOsSettingConditions(context, node, config);
    const faults = withoutAllowed(settings, allowedIn(context)).filter(({ subject }) =>
      required.includes(subject.part ?? ""),
    );
    const causes = faults.map((fault) => quoteFault(fault, [config]));
    if (faults.some(({ isFinal }) => isFinal))
      throw new StopError({ code: "config-ineffective", nodes: [node], facts: causes });
    retryIfAny(causes);
    warnOf(context, `${node.hostname} has an earlier problem`, settings, [config]);
  };
  return waitFor(context, `the config of ${nameOf(node)} to take effect`, check, {
    code: "config-ineffective",
    nodes: [node],
  });
}

/**
 * Fails if a component cannot start with the node's config. A change made during an API outage
 * leaves no annotation, so if its run is interrupted, nothing else would verify that change.
 */
export async function assertComponentsStart(context: Context, node: NodeSpec): Promise<void> {
  const [failure] = await waitFor(context, nameOf(node), () =>
    context.talos.componentFailures(node.address, node.role),
  );
  if (!failure) return;
  const reason = hideQuotedValues(failure.error, [node.machineConfig]);
  throw new StopError({
    code: "cannot-start",
    nodes: [node],
    facts: [`${failure.component}: ${reason}`],
  });
}

/**
 * Verifies and uncordons a node whose change an earlier run did not finish verifying. It checks the
 * node against its active config, which may differ from the declared one.
 *
 * @param options.metadata - A worker's declared labels and taints.
 * @param options.persists - Whether to make the active config permanent first. A config that is
 *   still in try mode would otherwise revert during its verification.
 */
export function resumeVerification(
  context: Context,
  node: NodeRef,
  options: Pick<Verification, "metadata" | "minReadySeconds"> & { readonly persists?: boolean },
): Promise<void> {
  const { metadata, minReadySeconds, persists } = options;
  // Takes the lease if needed, so as not to uncordon a node that another run is draining.
  return withGates(
    context,
    { disruption: "verify", node, skipScope: repairScopeOf(node), peers: [] },
    async () => {
      if (persists) await persistActiveConfig(context, node);
      const { active: config } = await waitFor(context, nameOf(node), () =>
        context.talos.configs(node.address),
      );
      await verifyNode(context, node, {
        config,
        before: undefined,
        pending: "earlier",
        metadata: metadataToApply(metadata, config),
        minReadySeconds,
      });
      await markVerified(context, node, config, "earlier");
    },
  );
}
