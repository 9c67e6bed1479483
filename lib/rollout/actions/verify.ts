/**
 * Waits for a node's conditions after a change, and then records it as verified. model/conditions.ts
 * lists the conditions.
 */

import { type KubernetesClient, patchNode } from "../../clients/kubernetes/client.ts";
import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import type { SystemState } from "../../clients/talos/api.ts";
import type { ComponentFailure } from "../../clients/talos/diagnostics.ts";
import { nodeMetadataPatch } from "../../machine-config/node-metadata.ts";
import { failedAs, RetryableError } from "../../util/errors.ts";
import { reportUncordoned } from "../gates/drain.ts";
import { withGates } from "../gates/gates.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, type NodeRef, type NodeSpec, nameOf } from "../model/declared.ts";
import { applyTransition, completeChange, requiredOsSettingsOf } from "../model/node-state.ts";
import { repairScopeOf } from "../model/skips.ts";
import {
  orUnknown,
  RolloutError,
  runbook,
  sleep,
  type WaitOptions,
  waitFor,
} from "../model/wait.ts";
import { type KnownFault, readBaseline } from "../observe/baseline.ts";
import {
  checkNode,
  type HealthyNode,
  readIneffectiveSettings,
  readStarts,
} from "../observe/check-node.ts";
import { checkControlPlane } from "../observe/control-plane.ts";
import { etcdLinkConditions, readEtcdLinks } from "../observe/etcd-links.ts";
import {
  type Condition,
  conditionId,
  messagesOf,
  retryUnlessMet,
  type Tolerance,
  UnmetError,
  unmet,
  unmetAtTimeout,
} from "../model/conditions.ts";
import { anyApiServer, getNode, withApi } from "../observe/kubernetes.ts";
import {
  componentsCondition,
  configCondition,
  kubeletVersionCondition,
  osSettingCondition,
  restartConditions,
} from "../observe/node-conditions.ts";
import { identify } from "../observe/observe.ts";
import { readControllerConditions, readNodeConditions } from "../observe/read-node.ts";
import { explainNode } from "../observe/causes.ts";
import { describeWrongMachine, reinstallAdvice } from "../validation/identity.ts";
import {
  acceptAdvice,
  isEssential,
  severitiesOf,
  toleranceOf,
  withoutAccepted,
  worseThan,
} from "../health/regressions.ts";
import { hideQuotedValues } from "../model/show-changes.ts";

/** A config that has to be active and effective. */
interface ExpectedConfig {
  readonly config: string;
  /** The IDs of the volumes, kernel modules and sysctls that have to take effect. */
  readonly osSettings?: readonly string[];
}

/**
 * What a node must satisfy to pass full verification, besides what its pending change lists.
 * health/verification.ts selects the verification for each change.
 */
export interface ExpectedState extends ExpectedConfig {
  /** The faults that do not fail it. */
  readonly tolerates: Tolerance;
  /** How much later it has to pass again. The default is `phoebe:minReadySeconds`. */
  readonly holdSeconds?: number;
  /** The config that `config` replaces. A component's error may still quote its secrets. */
  readonly replaced?: string;
  /**
   * The component failures that existed before the change. If this is set, a failure that is not in
   * the list fails verification immediately instead of at the timeout.
   */
  readonly knownFailures?: readonly ComponentFailure[];
  /** Throws if the Node must not be uncordoned, although it is healthy. */
  readonly assertMayUncordon?: (kubeNode: KubernetesNode) => void;
  /** Reads the damage that leaves a node looking healthy. The default reads its controllers. */
  readonly checkEffects?: () => Promise<readonly Condition[]>;
  readonly timeoutSeconds?: number;
}

/**
 * Waits until the node has a new boot ID.
 *
 * @throws {RolloutError} If it boots into maintenance mode, or does not return in time.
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
      throw new RolloutError(
        `${nameOf(node)} came back in maintenance mode: it lost its disk, or booted from ` +
          `another one. ${reinstallAdvice(node.address)}.`,
      );
    });
    if (bootId === previousBootId) throw new RetryableError("it has not rebooted yet");

    const hostname = await context.talos.hostname(node.address);
    if (hostname !== node.hostname)
      throw new RetryableError(describeWrongMachine(node.address, hostname));
  };
  context.report({ type: "phase", phase: "rebooting" });
  await waitFor(context, `${nameOf(node)} to come back`, check, options);
  context.report({ type: "changed", change: { type: "reboot" } });
}

/** Reads a node's Talos image and configs. It retries until the node answers. */
export async function readSystemState(context: Context, node: NodeRef): Promise<SystemState> {
  const read = () => context.talos.systemStates([node.address]);
  return (await waitFor(context, nameOf(node), read))[0] as SystemState;
}

/**
 * Waits until a node that was already unhealthy has no False conditions other than the known ones.
 * Its Node's readiness may stay Unknown, because this has to work without the Kubernetes API.
 *
 * @param expected.mustStart - Whether a component that rejects its config fails it in any case.
 */
export async function verifyNoNewProblems(
  context: Context,
  node: NodeRef,
  known: readonly KnownFault[],
  expected: Pick<ExpectedState, "tolerates" | "timeoutSeconds"> & { readonly mustStart: boolean },
): Promise<void> {
  const check = async () => {
    const kubeNode = await orUnknown(anyApiServer(context).then((api) => getNode(api, node)));
    const conditions = await readNodeConditions(context, node, kubeNode);
    const faults = unmet(conditions).filter(({ type }) => kubeNode || type !== "NodeReady");
    if (expected.mustStart)
      faults.push(
        componentsCondition(node, await context.talos.componentFailures(node.address, node.role)),
      );
    retryUnlessMet(
      worseThan(severitiesOf(known), faults).filter((fault) => !expected.tolerates(fault)),
    );
    warnOfUnrelated(context, node, faults);
  };
  if (expected.mustStart) await sleep(context, context.cluster.minReadySeconds);
  await waitFor(context, `${nameOf(node)} to recover`, check, {
    helpTopic: "unhealthy",
    timeoutSeconds: expected.timeoutSeconds,
    explain: () => explainNode(context, node),
  });
}

/**
 * Waits until a node is healthy and its config has taken effect, and until that is so again after
 * the hold, without a restart in between. Then uncordons it. The hold need not be unbroken, because
 * real health checks flap under load.
 *
 * @throws {RolloutError} Quotes the failing component. The node stays annotated as unverified.
 */
export async function verifyNode(
  context: Context,
  node: NodeRef,
  expected: ExpectedState,
): Promise<void> {
  const { config, holdSeconds = context.cluster.minReadySeconds } = expected;
  context.report({ type: "phase", phase: "verifying" });
  const tolerated = new Map<string, Condition>();
  const tolerates = (fault: Condition) => {
    if (!expected.tolerates(fault)) return false;
    tolerated.set(conditionId(fault), fault);
    return true;
  };
  const pass = nodeChecker(context, node, { ...expected, tolerates });
  let starts: Record<string, string> | undefined;

  const check = async () => {
    tolerated.clear();
    let healthy = await pass();
    if (holdSeconds > 0 && !starts) {
      starts = await readStarts(context, node, healthy);
      context.log(`${node.hostname} is healthy; checking again in ${holdSeconds} s`);
      await sleep(context, holdSeconds);
      healthy = await pass();
    }
    if (starts) {
      const faulty = [...tolerated.values()].map(({ subject }) => subject.part);
      const restarts = restartConditions(
        node,
        starts,
        await readStarts(context, node, healthy),
      ).filter((restart) => !faulty.includes(restart.subject.part ?? "") && !tolerates(restart));
      if (restarts.length > 0) starts = undefined;
      retryUnlessMet(restarts);
    }
    await applyTransition(healthy.api, healthy.kubeNode, completeChange(config));
    reportUncordoned(context, node.hostname, healthy.kubeNode);
  };
  await waitFor(context, `${nameOf(node)} to be healthy`, check, {
    helpTopic: "unhealthy",
    timeoutSeconds: (expected.timeoutSeconds ?? context.cluster.nodeTimeoutSeconds) + holdSeconds,
    explain: () => explainNode(context, node, [expected.replaced ?? config]),
  }).catch((error: Error) => {
    const faults = unmetAtTimeout(error);
    if (faults.length > 0 && !faults.some(isEssential))
      error.message += `
${acceptAdvice(faults, context.overrides.acceptRegressions)}`;
    throw error;
  });
  warnOfUnrelated(context, node, [...tolerated.values()]);
}

/** Returns a function that reads all of a node's conditions once, and throws unless they pass. */
function nodeChecker(context: Context, node: NodeRef, expected: ExpectedState) {
  const {
    config,
    tolerates,
    checkEffects = () => readControllerConditions(context, node),
  } = expected;
  const explain = failureExplainer(context, node, expected);
  const demand = (conditions: readonly Condition[]) =>
    retryUnlessMet(unmet(conditions).filter((fault) => !tolerates(fault)));

  return async (): Promise<HealthyNode> => {
    const { conditions, passed } = await checkNode(context, node, tolerates);
    if (!passed) throw await explain(conditions);

    const { api, kubeNode } = passed;
    expected.assertMayUncordon?.(kubeNode);
    demand([kubeletVersionCondition(node, kubeNode, config)]);
    if (isControlPlane(node)) demand(await checkControlPlane(api, node, context.clock.now()));
    const osSettings = [...(expected.osSettings ?? []), ...requiredOsSettingsOf(kubeNode)];
    await assertConfigEffective(context, node, { ...expected, osSettings });
    await applyNodeMetadata(api, node, kubeNode, config);
    // After the line above: a worker's own controller fails for as long as its taints are not set.
    demand(await checkEffects());
    return passed;
  };
}

/**
 * Waits until a config is active, and its volumes, kernel modules and sysctls have taken effect.
 * Unlike `verifyNode`, this needs neither Kubernetes nor a healthy node.
 */
export function verifyConfig(
  context: Context,
  node: NodeRef,
  expected: ExpectedConfig,
): Promise<void> {
  const check = () => assertConfigEffective(context, node, expected);
  return waitFor(context, `the config of ${nameOf(node)} to take effect`, check, {
    helpTopic: "unhealthy",
  });
}

/**
 * Fails if a component cannot start with the node's config. A change made during an API outage
 * leaves no annotation, so after an interruption nothing else would verify it.
 */
export async function assertComponentsStart(context: Context, node: NodeSpec): Promise<void> {
  const [failure] = await waitFor(context, nameOf(node), () =>
    context.talos.componentFailures(node.address, node.role),
  );
  if (!failure) return;
  const reason = hideQuotedValues(failure.error, [node.machineConfig]);
  throw new RolloutError(
    `On ${node.hostname}, ${failure.component} cannot start with the declared config: ` +
      `${reason}. See ${runbook.unhealthy}.`,
  );
}

/**
 * Verifies and uncordons a node whose change an earlier run did not finish verifying. It checks the
 * node against its active config, which may differ from the declared one.
 *
 * @param after - A restore changes no config, and so cannot have caused an inessential fault.
 */
export function resumeVerification(
  context: Context,
  node: NodeRef,
  after: "change" | "restore" = "change",
): Promise<void> {
  // Takes the lease if needed, so as not to uncordon a node that another run is draining.
  return withGates(
    context,
    { disruption: "verify", node, skipScope: repairScopeOf(node), peers: [] },
    async () => {
      const { active } = await waitFor(context, nameOf(node), () =>
        context.talos.configs(node.address),
      );
      if (after === "restore") {
        const tolerates = (fault: Condition) => !isEssential(fault);
        return verifyNode(context, node, { config: active, tolerates, holdSeconds: 0 });
      }
      const baseline = await withApi(context, readBaseline);
      const tolerates = toleranceOf(baseline?.faults ?? [], context.overrides);
      const checkEffects = async () => [
        ...(await readControllerConditions(context, node)),
        ...etcdLinkConditions(node, await readEtcdLinks(context, node), []),
      ];
      await verifyNode(context, node, { config: active, tolerates, checkEffects });
    },
  );
}

/**
 * Sets a worker's declared labels and taints through the Kubernetes API. NodeRestriction forbids a
 * worker to set its own taints and most well-known labels.
 */
export async function applyNodeMetadata(
  api: KubernetesClient,
  node: NodeRef,
  kubeNode: KubernetesNode,
  config: string,
) {
  const patch = isControlPlane(node) ? undefined : nodeMetadataPatch(config, kubeNode);
  if (patch) await patchNode(api, kubeNode.metadata.name, patch);
}

async function assertConfigEffective(
  context: Context,
  node: NodeRef,
  { config, osSettings = [] }: ExpectedConfig,
) {
  const { active } = await context.talos.configs(node.address);
  retryUnlessMet([configCondition(node, active, config)]);

  const settings = (await readIneffectiveSettings(context, node, config)).map((setting) =>
    osSettingCondition(node, setting, hideQuotedValues(setting.message, [config])),
  );
  const required = withoutAccepted(settings, context.overrides.acceptRegressions).filter(
    ({ subject }) => osSettings.some((id) => id === subject.part),
  );
  if (required.some(({ reason }) => reason === "Failed")) {
    throw new RolloutError(
      `${nameOf(node)} has its config, but a part of it has not taken effect: ` +
        `${messagesOf(required).join("; ")}. See ${runbook.unhealthy}.`,
    );
  }
  retryUnlessMet(required);
  warnOfUnrelated(context, node, settings);
}

/** Logs unmet conditions that the current change has not caused, and that do not fail it. */
export function warnOfUnrelated(
  context: Context,
  node: NodeRef,
  conditions: readonly Condition[],
): void {
  for (const message of messagesOf(conditions))
    context.log(`warning: ${node.hostname} has an earlier problem: ${message}`);
}

/** Limits how often logs are read, because that takes several calls to a node that is starting. */
const diagnosisIntervalSeconds = 5;

/** Returns a function that ends the wait for a failed health check if a new crash loop is why. */
function failureExplainer(context: Context, node: NodeRef, expected: ExpectedState) {
  const { config, replaced = config, knownFailures } = expected;
  let readAt = context.clock.now();
  let failures: readonly ComponentFailure[] = [];
  const quote = (subset: readonly ComponentFailure[]) =>
    subset.map(({ component, error }) =>
      hideQuotedValues(`${component} failed: ${error}`, [config, replaced]),
    );
  const isNew = ({ component, instance }: ComponentFailure) =>
    knownFailures?.every((known) => known.component !== component || known.instance !== instance);

  return async (conditions: readonly Condition[]): Promise<Error> => {
    if (knownFailures && context.clock.now() - readAt >= diagnosisIntervalSeconds) {
      failures = (await orUnknown(context.talos.componentFailures(node.address, node.role))) ?? [];
      readAt = context.clock.now();
    }
    if (failures.some(isNew))
      return new RolloutError(`On ${node.hostname}, ${quote(failures.filter(isNew)).join("; ")}.`);
    return new UnmetError(conditions);
  };
}
