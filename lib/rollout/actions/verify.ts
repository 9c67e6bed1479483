/**
 * Waits for a node's conditions after a change, and then records it as verified. observe/health.ts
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
import { isControlPlane, type NodeRef, type NodeSpec, nameOf, refOf } from "../model/declared.ts";
import { applyTransition, completeChange, requiredOsSettingsOf } from "../model/node-state.ts";
import { repairScopeOf } from "../model/skips.ts";
import { orUnknown, RolloutError, runbook, type WaitOptions, waitFor } from "../model/wait.ts";
import { checkNode, type HealthOptions, readIneffectiveSettings } from "../observe/check-node.ts";
import { checkControlPlane } from "../observe/control-plane.ts";
import { etcdLinkConditions, readEtcdLinks } from "../observe/etcd-links.ts";
import { type Condition, messagesOf, newlyFailing, retryUnlessMet } from "../observe/health.ts";
import {
  configCondition,
  kubeletVersionCondition,
  osSettingCondition,
} from "../observe/node-conditions.ts";
import { conditionsOf, identify, observe } from "../observe/observe.ts";
import { explainNode } from "../plan/causes.ts";
import { describeWrongMachine, reinstallAdvice } from "../plan/identity.ts";
import { hideQuotedValues } from "../plan/show-changes.ts";

/** A config that has to be active and effective. */
interface ExpectedConfig {
  readonly config: string;
  /** The IDs of the volumes, kernel modules and sysctls that have to take effect. */
  readonly osSettings?: readonly string[];
}

/**
 * What a node must satisfy to pass full verification, besides what its pending change lists.
 * plan/change-verification.ts selects the verification for each change.
 */
export interface ExpectedState extends ExpectedConfig, HealthOptions {
  /** The config that `config` replaces. A component's error may still quote its secrets. */
  readonly replaced?: string;
  /**
   * The component failures that existed before the change. If this is set, a failure that is not in
   * the list fails verification immediately instead of at the timeout.
   */
  readonly knownFailures?: readonly ComponentFailure[];
  /** Whether the change cannot have caused cluster-wide problems, which are then only warnings. */
  readonly ignoreClusterProblems?: boolean;
  /** Throws if the Node must not be uncordoned, although it is healthy. */
  readonly assertMayUncordon?: (kubeNode: KubernetesNode) => void;
  /** Reads the damage that leaves a node looking healthy (watch-effects.ts). */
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
 */
export function verifyNoNewProblems(
  context: Context,
  node: NodeRef,
  known: readonly Condition[],
  timeoutSeconds: number | undefined,
): Promise<void> {
  const check = async () => {
    const { nodes } = await observe(context, [{ ...refOf(node), inDetail: true }]);
    const current = nodes.get(node.hostname);
    if (current?.state !== "configured") throw new RetryableError(`it is ${current?.state}`);
    retryUnlessMet(newlyFailing(known, conditionsOf(node, current)));
  };
  return waitFor(context, `${nameOf(node)} to recover`, check, {
    helpTopic: "unhealthy",
    timeoutSeconds,
    explain: () => explainNode(context, node),
  });
}

/**
 * Waits until a node is healthy and its config has taken effect. Then uncordons it.
 *
 * @throws {RolloutError} Quotes the failing component. The node stays annotated as unverified.
 */
export async function verifyNode(
  context: Context,
  node: NodeRef,
  expected: ExpectedState,
): Promise<void> {
  context.report({ type: "phase", phase: "verifying" });
  const explain = failureExplainer(context, node, expected);
  const check = async () => {
    const { conditions, passed } = await checkNode(context, node, expected);
    if (!passed) throw await explain(conditions);

    const { api, kubeNode } = passed;
    expected.assertMayUncordon?.(kubeNode);
    retryUnlessMet([kubeletVersionCondition(node, kubeNode, expected.config)]);
    const controlPlane = isControlPlane(node)
      ? await checkControlPlane(api, node, context.clock.now())
      : [];
    if (!expected.ignoreClusterProblems) retryUnlessMet(controlPlane);
    const osSettings = [...(expected.osSettings ?? []), ...requiredOsSettingsOf(kubeNode)];
    await assertConfigEffective(context, node, { ...expected, osSettings });
    await applyNodeMetadata(api, node, kubeNode, expected.config);
    // After the line above: a worker's own controller fails for as long as its taints are not set.
    retryUnlessMet((await expected.checkEffects?.()) ?? []);

    await applyTransition(api, kubeNode, completeChange(expected.config));
    reportUncordoned(context, node.hostname, kubeNode);
    warnOfUnrelated(context, node, controlPlane);
  };
  await waitFor(context, `${nameOf(node)} to be healthy`, check, {
    helpTopic: "unhealthy",
    timeoutSeconds: expected.timeoutSeconds,
    explain: () => explainNode(context, node, [expected.replaced ?? expected.config]),
  });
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
 */
export function resumeVerification(context: Context, node: NodeRef): Promise<void> {
  // Takes the lease if needed, so as not to uncordon a node that another run is draining.
  return withGates(
    context,
    { disruption: "verify", node, skipScope: repairScopeOf(node), peers: [] },
    async () => {
      const { active } = await waitFor(context, nameOf(node), () =>
        context.talos.configs(node.address),
      );
      const checkEffects = async () =>
        etcdLinkConditions(node, await readEtcdLinks(context, node), []);
      await verifyNode(context, node, { config: active, checkEffects });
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
  const required = settings.filter(({ subject }) => osSettings.some((id) => id === subject.part));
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
    return new RetryableError(messagesOf(conditions).join("; "));
  };
}
