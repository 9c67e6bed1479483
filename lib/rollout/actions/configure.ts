/**
 * Changes the machine config of a running node: validates it with a dry run, passes the safety
 * checks (gates), applies it, and verifies the node or rolls it back.
 */
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { ComponentFailure } from "../../clients/talos/diagnostics.ts";
import type { ConfigMode } from "../../machine-config/impact.ts";
import { effectiveChanges, leavesServicesAlone, livePartOf } from "../../machine-config/impact.ts";
import { versionIn } from "../../machine-config/kubernetes-versions.ts";
import { changedOsSettings, encryptionKeysIdOf } from "../../machine-config/os-settings.ts";
import {
  changedPathsOf,
  changesBetween,
  documentsIn,
  settingAt,
} from "../../machine-config/parse.ts";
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
import { orUnknown, RolloutError, runbook, sleep, waitFor } from "../model/wait.ts";
import { anyApiServer, getNode, hasRegistered } from "../observe/kubernetes.ts";
import { hasJoined, mayHaveJoined, runsOtherImage } from "../observe/observe.ts";
import { changeNode, type Target, takenOverError, tryTransition } from "./change.ts";
import {
  applyLive,
  applyWithTry,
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

/** The kubelet waits up to five minutes before it restarts a container that has crashed. */
const maxBackOffSeconds = 300;

interface ConfigChange extends Target {
  readonly config: string;
  readonly mode: ConfigMode;
  /**
   * The config to apply in Talos's try mode first: the new config, without any changes that need a
   * reboot. Undefined if try mode is not needed.
   */
  readonly tryConfig: string | undefined;
}

/**
 * Applies a machine config to a running node and verifies it. If verification fails, the node is
 * rolled back, unless it was already failing and the change has not made that worse.
 *
 * @throws {RolloutError} If Talos rejects the config, a gate does not pass, or verification fails.
 */
export async function configureNode(
  context: Context,
  target: Target,
  config: string,
  { mode, tryFirst }: { mode: ConfigMode; tryFirst: boolean },
) {
  const { node, observedNode } = target;
  const paths = changedPathsOf(changesBetween(observedNode.active, config)).join(", ");
  context.log(`changing ${paths} on ${node.hostname}`);
  // If only installation settings change, such as the install disk, there is nothing to verify.
  if (effectiveChanges(observedNode.active, config).length === 0)
    return applyLive(context, node, config, () => assertConfigUnchanged(context, target));

  const reboots = mode === "reboot";
  const livePart =
    reboots && tryFirst
      ? livePartOf(observedNode.active, config, observedNode.talosVersion)
      : config;
  await sendConfig(context, node, config, { mode: reboots ? "staged" : "no-reboot", dryRun: true });
  if (livePart !== config)
    await sendConfig(context, node, livePart, { mode: "no-reboot", dryRun: true });

  // Repairing a control plane whose API servers are all down skips the gates that need the API.
  const isOutage = target.api === "down" && isControlPlane(node) && mode !== "live";
  const request = {
    disruption: isOutage ? ("outage" as const) : mode,
    reboots,
    newVersion: findNewVersion(observedNode.active, config),
    configs: [livePart, config],
  };
  const change = { ...target, config, mode, tryConfig: tryFirst ? livePart : undefined };
  await changeNode(context, target, request, (recheckSafety) =>
    applyAndVerify(context, change, recheckSafety),
  );
  if (isOutage) await tryTransition(context, node, recordOutageRepair(config));
}

/** Names the version that a config changes, if any. Such a change needs an etcd snapshot. */
function findNewVersion(active: string, config: string): string | undefined {
  const kubelet = versionIn(config, "kubelet");
  if (kubelet !== versionIn(active, "kubelet")) return `kubelet-${kubelet}`;
  const etcdImageIn = (text: string) => settingAt(documentsIn(text), ["cluster.etcd.image"]);
  return etcdImageIn(config) === etcdImageIn(active) ? undefined : "etcd-image";
}

async function assertConfigUnchanged(
  context: Context,
  { node, observedNode }: Target,
): Promise<void> {
  if (!(await isActive(context, node, observedNode.active)))
    throw new StalePlanError(`${nameOf(node)} has changed since it was planned. Run this again.`);
}

async function applyAndVerify(
  context: Context,
  change: ConfigChange,
  recheckSafety: RecheckSafety,
): Promise<void> {
  const { node, observedNode, config, mode } = change;
  const knownFailures =
    mode === "live"
      ? undefined
      : await orUnknown(context.talos.componentFailures(node.address, node.role));
  const wasBroken = Boolean(knownFailures?.length) || change.api === "down";
  // `knownFailures` misses a crash-looping pod that happened to be running when it was read. That
  // pod's next crash must not be blamed on the new config.
  const mayBeCrashLooping = mayHaveCrashLoop(change);
  const backOffSeconds = wasBroken || mayBeCrashLooping ? maxBackOffSeconds : 0;

  context.report({ type: "phase", phase: "configuring" });
  const previousBootId = await apply(context, change, recheckSafety);
  // A node that does not come back cannot be rolled back.
  if (previousBootId) await waitForReboot(context, node, previousBootId);

  try {
    await verify(context, change, {
      config,
      replaced: observedNode.active,
      osSettings: changedOsSettings(observedNode.active, config),
      knownFailures: mayBeCrashLooping && !previousBootId ? undefined : knownFailures,
      assertMayUncordon: (kubeNode) => assertNotDrainedByOther(context, change, kubeNode),
      timeoutSeconds: context.cluster.nodeTimeoutSeconds + backOffSeconds,
    });
  } catch (error) {
    if (!(error instanceof RolloutError) || context.signal.aborted) throw error;
    assertNotDrainedByOther(context, change, await tryGetNode(context, change));
    const isPreviousBetter = !wasBroken || (await hasOnlyGotWorse(context, change, knownFailures));
    throw isPreviousBetter ? await rollBackAfter(context, change, error) : notRolledBack(error);
  }
}

/** Reads the node's Node object. Undefined if there is none, or if the API does not answer. */
const tryGetNode = (context: Context, { node }: Target) =>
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

function mayHaveCrashLoop({ node, observedNode, wasUnverified, api }: Target): boolean {
  const hasProblems = Boolean(observedNode.details?.problems.length);
  return wasUnverified || api !== "ready" || (isControlPlane(node) && hasProblems);
}

const notRolledBack = (failure: RolloutError) =>
  new RolloutError(
    `${failure.message}\nIt was not rolled back, because it was failing with its previous config ` +
      `too. See ${runbook.halted}.`,
  );

/**
 * Whether a change to a failing node has broken another component, and has repaired none. Only then
 * is the previous config known to be the better one.
 */
async function hasOnlyGotWorse(
  context: Context,
  { node, api }: ConfigChange,
  before: readonly ComponentFailure[] = [],
): Promise<boolean> {
  if (api === "down") return false;
  const after = (await orUnknown(context.talos.componentFailures(node.address, node.role))) ?? [];
  const namesOf = (failures: readonly ComponentFailure[]) =>
    new Set(failures.map(({ component }) => component));
  const [old, current] = [namesOf(before), namesOf(after)];
  return current.size > old.size && [...old].every((component) => current.has(component));
}

/** Sends the config. Returns the ID of the previous boot, if the node is rebooting. */
async function apply(
  context: Context,
  change: ConfigChange,
  recheckSafety: RecheckSafety,
): Promise<string | undefined> {
  const { node, observedNode, config, mode, tryConfig } = change;
  if (tryConfig) await applyWithTry(context, node, observedNode.active, tryConfig, recheckSafety);

  if (mode === "reboot") {
    // Another run may have changed the node during the drain. Staging would undo that change.
    if (!tryConfig)
      await waitFor(context, nameOf(node), () => assertConfigUnchanged(context, change));
    return stageAndReboot(context, node, config, recheckSafety).catch(async (error) => {
      if (!context.signal.aborted)
        await tryUnstage(context, node, tryConfig ?? observedNode.active);
      throw error;
    });
  }
  if (!tryConfig) {
    await applyLive(context, node, config, recheckSafety);
    if (mode === "restart") await sleep(context, settleSeconds);
  }
  return undefined;
}

/** Verifies the node after the change, or after its rollback. */
async function verify(context: Context, change: ConfigChange, expected: ExpectedState) {
  const { node, observedNode, config, mode, api, wasUnverified, isConfiguredAfterUpgrade } = change;
  // If the node's boot had halted, the observation could not determine whether it has joined.
  const joined =
    observedNode.details?.joined ??
    (await waitFor(context, nameOf(node), () => hasJoined(context, node), {
      helpTopic: "unhealthy",
    }));
  // It may also have joined between the last check and its reboot.
  if (!joined && !(mode === "reboot" && hasRegistered(await tryGetNode(context, change))))
    return verifyConfig(context, node, expected);

  const problems = observedNode.details?.problems ?? [];
  // The full health checks are still owed if an earlier change never passed them (`wasUnverified`),
  // or if an upgrade deferred some of them until this config change.
  const isVerificationDue =
    wasUnverified || (isConfiguredAfterUpgrade && !runsOtherImage(node, observedNode));
  if (isVerificationDue || mode === "reboot") return verifyNode(context, node, expected);

  const isHarmless = leavesServicesAlone(changesBetween(observedNode.active, config));
  const wasHealthy = api === "ready" && problems.length === 0;
  // A rollback cannot make a node healthier than it was before the change.
  const restoresUnhealthyNode = expected.config === observedNode.active && problems.length > 0;
  if (wasHealthy || !(isHarmless || restoresUnhealthyNode))
    return verifyNode(context, node, { ...expected, ignoreClusterProblems: isHarmless });

  await verifyConfig(context, node, expected);
  if (!isHarmless) await verifyNoNewProblems(context, node, problems, expected.timeoutSeconds);
  warnOfUnrelated(context, node, problems);
  await tryTransition(context, node, completeOwnChange(context.thisProcess.id));
}

/** Rolls back. Returns the error to throw, which says whether the rollback worked. */
async function rollBackAfter(
  context: Context,
  change: ConfigChange,
  failure: RolloutError,
): Promise<RolloutError> {
  const { node, observedNode, config } = change;
  const paths = changedPathsOf(changesBetween(observedNode.active, config)).join(", ");
  const summary = `${nameOf(node)} failed verification with its new config (${paths})`;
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

async function rollBack(context: Context, change: ConfigChange): Promise<void> {
  const { node, observedNode, peers, config } = change;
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

  // At boot, Talos unlocks the STATE partition with the keys of the last active config, not the
  // staged one. So if those keys changed, the previous config is applied live before the reboot.
  const restoresStateKeys = changedOsSettings(config, previous).includes(
    encryptionKeysIdOf("STATE"),
  );
  if (change.mode === "reboot") {
    const request = {
      disruption: "rollback" as const,
      node,
      peers,
      reboots: true,
      assertUnchanged: isControlPlane(node) ? () => assertLeaseNotTaken(context) : undefined,
    };
    const reboot = async (recheckSafety: RecheckSafety) => {
      if (restoresStateKeys) {
        await applyLive(context, node, previous, recheckSafety);
        await sleep(context, settleSeconds);
      }
      return stageAndReboot(context, node, previous, recheckSafety);
    };
    const bootId = await (mayHaveJoined(observedNode)
      ? withGates(context, request, reboot)
      : reboot(async () => {}));
    await waitForReboot(context, node, bootId);
  } else {
    await sendConfig(context, node, previous, { mode: "no-reboot" });
    await sleep(context, settleSeconds);
  }
  await verify(context, change, {
    config: previous,
    replaced: config,
    assertMayUncordon: (kubeNode) => assertNotDrainedByOther(context, change, kubeNode),
    timeoutSeconds: context.cluster.nodeTimeoutSeconds + maxBackOffSeconds,
  });
}
