/**
 * Changes the machine config of a running node. `health/verification.ts` decides how, and this
 * file carries that out.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { ComponentFailure } from "../../clients/talos/diagnostics.ts";
import type { ConfigMode } from "../../machine-config/impact.ts";
import { effectiveChanges, leavesServicesAlone } from "../../machine-config/impact.ts";
import { versionIn } from "../../machine-config/kubernetes-versions.ts";
import { changedOsSettings } from "../../machine-config/os-settings.ts";
import { changedPathsOf, changesBetween, documentsIn } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import { type RecheckSafety, StalePlanError, withGates } from "../gates/gates.ts";
import { assertLeaseNotTaken } from "../gates/lease.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, nameOf } from "../model/declared.ts";
import {
  completeOwnChange,
  hasOurCordon,
  pendingChangeOf,
  recordOutageRepair,
} from "../model/node-state.ts";
import { skippedGates } from "../model/skips.ts";
import { orUnknown, RolloutError, runbook, sleep, TimeoutError, waitFor } from "../model/wait.ts";
import type { KnownFault } from "../observe/baseline.ts";
import { failing, unmetAtTimeout } from "../model/conditions.ts";
import { anyApiServer, getNode, hasRegistered } from "../observe/kubernetes.ts";
import { conditionsOf, hasJoined, mayHaveJoined, runsOtherImage } from "../observe/observe.ts";
import { readNodeConditions } from "../observe/read-node.ts";
import {
  type AppliedConfig,
  blamesNode,
  type Delivery,
  isOnlyWorse,
  type Patience,
  rollbackPatience,
  selectDelivery,
  selectDisruption,
  selectPatience,
  selectRollback,
  selectRollbackRule,
  selectVerification,
} from "../health/verification.ts";
import { isEssential, toleranceOf } from "../health/regressions.ts";
import { skipScopeOf } from "../validation/skips.ts";
import {
  beforeChangeOf,
  type ChangeTarget,
  changeNode,
  type NotApplied,
  takenOverError,
  tryTransition,
} from "./change.ts";
import {
  applyLive,
  applyWithTry,
  assertApplied,
  isActive,
  sendConfig,
  settleSeconds,
  stageAndReboot,
  tryUnstage,
} from "./send-config.ts";
import {
  type ExpectedState,
  verifyConfig,
  verifyNode,
  verifyNoNewProblems,
  waitForReboot,
  warnOfUnrelated,
} from "./verify.ts";
import { type EffectsBefore, readEffectsBefore, watchEffects } from "./watch-effects.ts";

/** A node, the config that it gets, and what that disrupts. */
interface ConfigChange extends ChangeTarget {
  readonly config: string;
  readonly mode: ConfigMode;
}

/** A change that has been sent, with what the node was like right before that. */
interface SentChange extends ConfigChange {
  readonly effectsBefore: EffectsBefore;
  /** Only read if it had problems. */
  readonly faultsBefore: readonly KnownFault[];
  /** The faults that are older than the rollout. */
  readonly earlier: readonly KnownFault[];
}

/**
 * Validates a machine config on a running node, passes the gates, applies it, and verifies the node
 * or rolls it back.
 *
 * @throws {RolloutError} If Talos rejects the config, a gate does not pass, or verification fails.
 */
export async function configureNode(
  context: Context,
  target: ChangeTarget,
  config: string,
  planned: { mode: ConfigMode; tryFirst: boolean },
) {
  const { node, observedNode } = target;
  const { mode } = planned;
  const change = { ...target, config, mode };
  context.log(`changing ${describePaths(change)} on ${node.hostname}`);
  // If only installation settings change, such as the install disk, there is nothing to verify.
  if (effectiveChanges(observedNode.active, config).length === 0) {
    const recheck = () => assertConfigUnchanged(context, target);
    return assertApplied(await applyLive(context, node, config, recheck));
  }

  const before = beforeChangeOf(target);
  const delivery = selectDelivery(planned, observedNode, config);
  await validate(context, change, delivery);

  const request = {
    disruption: selectDisruption(mode, before),
    reboots: mode === "reboot",
    newVersion: findNewVersion(observedNode.active, config),
    configs: delivery.method === "try-then-reboot" ? [delivery.livePart, config] : [config],
  };
  await changeNode(context, target, request, async (recheckSafety, earlier) => {
    const knownFailures = mode === "live" ? undefined : await tryReadFailures(context, change);
    const sent = {
      ...change,
      earlier,
      faultsBefore: before.hadProblems ? await readFaults(context, change) : [],
      effectsBefore: await readEffectsBefore(context, node, mode, before.api === "ready"),
    };
    const notApplied = await apply(context, change, delivery, recheckSafety);
    if (notApplied) return notApplied;
    try {
      const patience = selectPatience(mode, before, knownFailures);
      await verify(context, sent, "forward", patience, knownFailures);
      return undefined;
    } catch (error) {
      if (!(error instanceof RolloutError) || context.signal.aborted) throw error;
      const objection = await findRollbackObjection(context, change, error, knownFailures);
      throw objection ? notRolledBack(error, objection) : await rollBackAfter(context, sent, error);
    }
  });
  if (request.disruption === "outage")
    await tryTransition(context, node, recordOutageRepair(config));
}

const describePaths = ({ observedNode, config }: ConfigChange) =>
  changedPathsOf(changesBetween(observedNode.active, config)).join(", ");

/** Names the version that a config changes, if any. Such a change needs an etcd snapshot. */
function findNewVersion(active: string, config: string): string | undefined {
  const kubelet = versionIn(config, "kubelet");
  if (kubelet !== versionIn(active, "kubelet")) return `kubelet-${kubelet}`;
  const etcdImageIn = (text: string) => readSetting(documentsIn(text), "etcdImage");
  return etcdImageIn(config) === etcdImageIn(active) ? undefined : "etcd-image";
}

async function assertConfigUnchanged(
  context: Context,
  { node, observedNode }: ChangeTarget,
): Promise<void> {
  if (!(await isActive(context, node, observedNode.active)))
    throw new StalePlanError(`${nameOf(node)} has changed since it was planned. Run this again.`);
}

/** Asks Talos, in a dry run, whether it accepts each config that will be sent. */
async function validate(
  context: Context,
  { node, config, mode }: ConfigChange,
  delivery: Delivery,
): Promise<void> {
  await sendConfig(context, node, config, {
    mode: mode === "reboot" ? "staged" : "no-reboot",
    dryRun: true,
  });
  if (delivery.method === "try-then-reboot" && delivery.livePart !== config)
    await sendConfig(context, node, delivery.livePart, { mode: "no-reboot", dryRun: true });
}

/** Sends the config, and waits until the node is back if it reboots. */
async function apply(
  context: Context,
  change: ConfigChange,
  delivery: Delivery,
  recheckSafety: RecheckSafety,
): Promise<NotApplied | undefined> {
  const { node, config, mode } = change;
  const { active } = change.observedNode;
  const rebootFrom = async (current: string) => {
    const bootId = await stageAndReboot(context, node, config, recheckSafety).catch(
      async (error) => {
        if (!context.signal.aborted) await tryUnstage(context, node, current);
        throw error;
      },
    );
    await waitForReboot(context, node, bootId);
    return undefined;
  };

  context.report({ type: "phase", phase: "configuring" });
  switch (delivery.method) {
    case "apply": {
      const notApplied = await applyLive(context, node, config, recheckSafety);
      if (!notApplied && mode === "restart") await sleep(context, settleSeconds);
      return notApplied;
    }
    case "try":
      return applyWithTry(context, node, active, config, recheckSafety);
    case "stage-and-reboot":
      // Another run may have changed the node during the drain. Staging would undo that change.
      await waitFor(context, nameOf(node), () => assertConfigUnchanged(context, change));
      return rebootFrom(active);
    case "try-then-reboot": {
      const { livePart } = delivery;
      const notApplied = await applyWithTry(context, node, active, livePart, recheckSafety);
      return notApplied ?? rebootFrom(livePart);
    }
  }
}

/** Verifies the node after the change, or after its rollback. */
async function verify(
  context: Context,
  change: SentChange,
  direction: AppliedConfig["direction"],
  { extraSeconds, failsFast }: Patience,
  knownFailures?: readonly ComponentFailure[],
): Promise<void> {
  const { node, observedNode, config, mode, configAfterUpgrade } = change;
  const { active } = observedNode;
  const applied: AppliedConfig = {
    direction,
    mode,
    isHarmless: leavesServicesAlone(changesBetween(active, config)),
    hasJoined: await hasJoinedByNow(context, change),
    followsUpgrade: configAfterUpgrade !== undefined && !runsOtherImage(node, observedNode),
    wasBroken: change.earlier.some(
      (fault) => isEssential(fault) && fault.subject.name === node.hostname,
    ),
  };
  const tolerates = toleranceOf(change.earlier, context.overrides);
  const expected: ExpectedState = {
    tolerates,
    // A live edit restarts nothing, and the previous config has already proved itself.
    holdSeconds: mode === "live" || direction === "rollback" ? 0 : undefined,
    ...(direction === "forward"
      ? { config, replaced: active, osSettings: changedOsSettings(active, config) }
      : { config: active, replaced: config }),
    knownFailures: failsFast ? knownFailures : undefined,
    checkEffects: watchEffects(context, node, change.effectsBefore, {
      failsFast: direction === "forward",
      configs: [active, config],
      tolerates,
    }),
    assertMayUncordon: (kubeNode) => assertNotDrainedByOther(context, change, kubeNode),
    timeoutSeconds: context.cluster.nodeTimeoutSeconds + extraSeconds,
  };

  const verification = selectVerification(applied, beforeChangeOf(change));
  switch (verification) {
    case "full":
      return verifyNode(context, node, expected);
    case "config-only":
      return verifyConfig(context, node, expected);
    case "no-new-problems":
    case "config-with-warnings": {
      await verifyConfig(context, node, expected);
      const { faultsBefore } = change;
      const options = { ...expected, mustStart: direction === "forward" };
      if (verification === "no-new-problems")
        await verifyNoNewProblems(context, node, faultsBefore, options);
      else warnOfUnrelated(context, node, failing(conditionsOf(node, observedNode)));
      return tryTransition(context, node, completeOwnChange(context.thisProcess.id));
    }
    default:
      verification satisfies never;
  }
}

async function hasJoinedByNow(context: Context, change: ConfigChange): Promise<boolean> {
  const { node, observedNode, mode } = change;
  // If the node's boot had halted, the observation could not determine whether it has joined.
  const joined =
    observedNode.details?.joined ??
    (await waitFor(context, nameOf(node), () => hasJoined(context, node), {
      helpTopic: "unhealthy",
    }));
  // It may also have joined between the last check and its reboot.
  return joined || (mode === "reboot" && hasRegistered(await tryGetNode(context, change)));
}

async function readFaults(context: Context, change: ChangeTarget): Promise<KnownFault[]> {
  const { node, observedNode } = change;
  const current = await readNodeConditions(context, node, await tryGetNode(context, change));
  return failing([...current, ...conditionsOf(node, observedNode)]);
}

/** Reads which components cannot start. Undefined if the node does not answer. */
const tryReadFailures = ({ talos }: Context, { node }: ChangeTarget) =>
  orUnknown(talos.componentFailures(node.address, node.role));

/** Reads the node's Node object. Undefined if there is none, or if the API does not answer. */
const tryGetNode = (context: Context, { node }: ChangeTarget) =>
  orUnknown(anyApiServer(context).then((api) => getNode(api, node)));

/**
 * A change without a reboot may hold no lease, so another run can drain the node for a reboot while
 * this one is verifying it. The node is then that run's to verify and uncordon.
 */
function assertNotDrainedByOther(
  { thisProcess }: Context,
  { node, mode, api }: ConfigChange,
  kubeNode: KubernetesNode | undefined,
): void {
  // Without the API this change left no annotation, so the Node may still have an earlier run's.
  if (mode === "reboot" || api !== "ready" || !hasOurCordon(kubeNode)) return;
  const operatorId = pendingChangeOf(kubeNode)?.operatorId ?? thisProcess.id;
  if (operatorId !== thisProcess.id) throw takenOverError(node);
}

/**
 * Says why a failed config is not rolled back. Undefined if it is.
 *
 * @throws {RolloutError} If another run has taken the node over.
 */
async function findRollbackObjection(
  context: Context,
  change: ConfigChange,
  failure: RolloutError,
  knownFailures: readonly ComponentFailure[] | undefined,
): Promise<string | undefined> {
  assertNotDrainedByOther(context, change, await tryGetNode(context, change));
  if (failure instanceof TimeoutError && !blamesNode(unmetAtTimeout(failure), change.node.hostname))
    return "nothing shows that the fault is this node's";
  const rule = selectRollbackRule(beforeChangeOf(change), knownFailures);
  const isWorse =
    rule === "always" ||
    (rule === "if-only-worse" &&
      isOnlyWorse(knownFailures, await tryReadFailures(context, change)));
  return isWorse ? undefined : "it was failing with its previous config too";
}

const notRolledBack = (failure: RolloutError, objection: string) =>
  new RolloutError(
    `${failure.message}\nIt was not rolled back, because ${objection}. See ${runbook.halted}.`,
  );

/** Rolls back. Returns the error to throw, which says whether the rollback worked. */
async function rollBackAfter(
  context: Context,
  change: SentChange,
  failure: RolloutError,
): Promise<RolloutError> {
  const paths = describePaths(change);
  const summary = `${nameOf(change.node)} failed verification with its new config (${paths})`;
  context.report({ type: "phase", phase: "rolling back" });
  context.log(`${failure.message} Rolling back`);

  try {
    await rollBack(context, change);
    context.report({ type: "changed", change: { type: "rollback" } });
    return new RolloutError(`${summary}, and was rolled back. ${failure.message}`);
  } catch (error) {
    if (!(error instanceof RolloutError) || context.signal.aborted) throw error;
    const state =
      change.mode === "reboot" ? "unverified, and cordoned if it was drained" : "unverified";
    return new RolloutError(
      `${summary}. ${failure.message}\nThe rollback did not complete: ${error.message}\n` +
        `The node stays ${state}, which halts the rollout. See ${runbook.halted}.`,
    );
  }
}

async function rollBack(context: Context, change: SentChange): Promise<void> {
  const { node, observedNode, peers, config, mode } = change;
  const previous = observedNode.active;
  if (!(await waitFor(context, nameOf(node), () => isActive(context, node, config)))) {
    throw new RolloutError("It does not run the config that this run applied.");
  }
  // The node joined during the change, so no gates were checked. Its previous config may also be
  // one with which it cannot join.
  if (
    !mayHaveJoined(observedNode) &&
    (await waitFor(context, nameOf(node), () => hasJoined(context, node)))
  )
    throw new RolloutError("It has joined the cluster with this config.");

  const method = selectRollback(mode, { failed: config, previous });
  if (method === "apply") {
    await sendConfig(context, node, previous, { mode: "no-reboot" });
    await sleep(context, settleSeconds);
  } else {
    // A rollback is a repair, and keeps the skips of the change that it undoes.
    const scope = skipScopeOf(node, observedNode, change.api);
    const holdsLease =
      isControlPlane(node) && !skippedGates(context.overrides.skipGates, scope).includes("lease");
    const request = {
      disruption: "rollback" as const,
      node,
      skipScope: { ...scope, isRepair: true },
      peers,
      reboots: true,
      assertUnchanged: holdsLease ? () => assertLeaseNotTaken(context) : undefined,
    };
    const reboot = async (recheckSafety: RecheckSafety) => {
      if (method === "apply-then-reboot") {
        assertApplied(await applyLive(context, node, previous, recheckSafety));
        await sleep(context, settleSeconds);
      }
      return stageAndReboot(context, node, previous, recheckSafety);
    };
    const bootId = await (mayHaveJoined(observedNode)
      ? withGates(context, request, reboot)
      : reboot(async () => {}));
    await waitForReboot(context, node, bootId);
  }
  await verify(context, change, "rollback", rollbackPatience);
}
