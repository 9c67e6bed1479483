/**
 * Records a change on its Node, together with the node's health before the change.
 * A later run can then tell that the change failed or was interrupted, and can verify the node
 * against the same health snapshot.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { leavesServicesAlone } from "../../machine-config/impact.ts";
import { isWithin } from "../../machine-config/lookup.ts";
import { metadataBefore, type NodeMetadata } from "../../machine-config/node-metadata.ts";
import { changedOsSettings } from "../../machine-config/os-settings.ts";
import { changesBetween } from "../../machine-config/parse.ts";
import { RetryableError } from "../../util/errors.ts";
import { getIntactNode } from "../gates/annotations.ts";
import { reportUncordoned } from "../gates/drain.ts";
import type { NodeChange } from "../model/change.ts";
import { configsOf, disruptedBy } from "../model/change.ts";
import type { Condition } from "../model/conditions.ts";
import { asKnownFault, isEssential, retryUnlessMet, unmet } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import type { NodeRef, NodeSpec } from "../model/declared.ts";
import { declaredMetadataOf, nameOf } from "../model/declared.ts";
import type { EtcdLink, HealthSnapshot } from "../model/health-snapshot.ts";
import type { OwnChange, PendingChange, Transition } from "../model/node-state.ts";
import {
  applyTransition,
  beginChange,
  cancelChange,
  failChange,
  failUnrecordedChange,
  healthBeforeChangeOf,
  pendingChangeOf,
} from "../model/node-state.ts";
import type { NodePulls } from "../model/plan.ts";
import { stateIdOf } from "../model/skips.ts";
import type { Batch, ConfigAfterUpgrade } from "../model/step.ts";
import { orUnknown, waitFor, waitUpTo } from "../model/wait.ts";
import { isUp } from "../observe/etcd.ts";
import { readEtcdLinks } from "../observe/etcd-links.ts";
import { anyApiServer, getNode, isNodeReady, listNodes, withApi } from "../observe/kubernetes.ts";
import type { ConfiguredNode, ObservedApi } from "../observe/observe.ts";
import { hasJoined, isObservedBroken, mayHaveJoined } from "../observe/observe.ts";
import {
  findInKubernetes,
  readHardware,
  readNodeHealth,
  readRestartingServices,
} from "../observe/read-node.ts";
import { StalePlanError, StopError } from "../stop/error.ts";
import { findAnnotationDrift } from "../validation/annotations.ts";
import { findPassingProbes } from "./probes.ts";

/** The node to change, and its state at the time when the change was planned. */
export interface ChangeTarget {
  readonly node: NodeSpec;
  readonly observedNode: ConfiguredNode;
  readonly api: ObservedApi["state"];
  readonly wasUnverified: boolean;
  /** Present if the run upgrades the node, and then changes its config. */
  readonly configAfterUpgrade?: ConfigAfterUpgrade;
  /** The images that the `preflight` step was to pull on the node. */
  readonly pulls?: NodePulls;
  /** The declared nodes that are not paused. */
  readonly peers: readonly NodeRef[];
  /** The ID of the `pulumi up` or the command that makes the change. */
  readonly runId: string | undefined;
  /** Undefined outside a rollout: in a new cluster, and during a restore. */
  readonly batch: Batch | undefined;
}

/** The progress of a change. It decides what is rechecked, and what is recorded after a failure. */
export interface Attempt {
  readonly target: ChangeTarget;
  readonly change: NodeChange;
  /** The node's health before the change. Undefined until it is read, and outside a cluster. */
  before?: HealthSnapshot;
  /** A worker's labels and taints before the change, which a rollback restores. */
  metadataBefore?: NodeMetadata;
  /** Whether `beginChange` has been written to the Node. */
  wasRecorded: boolean;
  /** The change that an earlier run began on this node and did not verify, if any. */
  earlierChange?: PendingChange;
  /** Whether a disruptive request may have taken effect. */
  hasBegun: boolean;
}

/** Whether a change can be recorded beforehand: its node is in a cluster whose API is ready. */
export const canRecord = ({ observedNode, api }: ChangeTarget) =>
  mayHaveJoined(observedNode) && api === "ready";

/** Whether a change can neither repair nor break a service. */
export const affectsNoService = ({ target, change }: Attempt) =>
  change.type === "config" &&
  leavesServicesAlone(changesBetween(target.observedNode.active, change.config));

/** How long to retry incomplete or possibly flaky health results. Talos checks etcd every 20 s. */
const retrySeconds = 25;

/**
 * Reads the node's health, which verification later compares with, into `attempt.before`. If an
 * earlier change is still unverified, the health from before that change is kept. Otherwise the
 * faults that the earlier change caused would look pre-existing.
 */
export async function readBeforeChange(context: Context, attempt: Attempt): Promise<void> {
  const { target, change } = attempt;
  const { node, observedNode } = target;
  if (!mayHaveJoined(observedNode)) return;
  const kubeNode = canRecord(target)
    ? await withApi(context, (api) => getNode(api, node))
    : undefined;
  attempt.earlierChange = pendingChangeOf(kubeNode);
  const declared = declaredMetadataOf(node);
  attempt.metadataBefore = declared && kubeNode && metadataBefore(declared, kubeNode);

  const earlier = healthBeforeChangeOf(kubeNode);
  const needsProbes = !affectsNoService(attempt) && !earlier?.probes && !earlier?.isNew;
  let [healthBefore, probes] = await Promise.all([
    earlier ?? takeHealthSnapshot(context, target),
    needsProbes ? findPassingProbes(context, node, observedNode.active) : earlier?.probes,
  ]);
  if (probes) healthBefore = { ...healthBefore, probes };
  if (disruptedBy(change) !== "live" && !healthBefore.etcdLinks)
    healthBefore = { ...healthBefore, etcdLinks: await readLinksBefore(context, target) };
  if (
    disruptedBy(change) === "reboot" &&
    !healthBefore.hardware &&
    kubeNode &&
    isNodeReady(kubeNode)
  ) {
    const hardware = await waitFor(context, nameOf(node), () =>
      readHardware(context, node, kubeNode),
    );
    healthBefore = { ...healthBefore, bootId: kubeNode.status.nodeInfo.bootID, hardware };
  }
  if (healthBefore.hardware && mayRemoveResources(attempt))
    healthBefore = { ...healthBefore, hardware: { ...healthBefore.hardware, resources: [] } };
  const edited = configsOf(change).flatMap((each) => editedParts(observedNode.active, each));
  // Clear the config's ID for an upgrade. The snapshot shows that the config works with the old
  // image, which says nothing about the new image.
  const configId = change.type === "upgrade" ? "" : healthBefore.configId;
  attempt.before = {
    ...healthBefore,
    configId,
    edited: [...new Set([...(healthBefore.edited ?? []), ...edited])],
  };
}

/** Lists the volumes, keys, kernel modules, sysctls and extension services that an edit changes. */
const editedParts = (active: string, config: string) => [
  ...changedOsSettings(active, config),
  ...changesBetween(active, config)
    .filter(({ path, after }) => isWithin(path, "extensionServices") && after !== undefined)
    .map(({ name }) => `ext-${name}`),
];

async function takeHealthSnapshot(context: Context, target: ChangeTarget): Promise<HealthSnapshot> {
  const { node, observedNode } = target;
  const isUnread = ({ type, status }: Condition) =>
    type === "Reachable" || (target.api === "ready" && status === "Unknown");
  let faults: Condition[] = [];
  await waitUpTo(context, retrySeconds, `the conditions of ${nameOf(node)}`, async () => {
    const kubernetes = await findInKubernetes(context, node);
    faults = unmet((await readNodeHealth(context, node, kubernetes, {})).conditions);
    faults.push(...(await readRestartingServices(context, node)));
    // Health checks flap under load, and a node that wrongly looks broken would not be rolled back.
    const mayFlap = (fault: Condition) =>
      !isObservedBroken(observedNode) && fault.status === "False" && isEssential(fault);
    retryUnlessMet(faults.filter((fault) => isUnread(fault) || mayFlap(fault)));
  });
  return {
    bootId: observedNode.details?.bootId ?? "",
    configId: stateIdOf(observedNode.active),
    faults: faults.filter((fault) => !isUnread(fault)).map(asKnownFault),
  };
}

/**
 * Tests the connections between etcd's members before a change. It retries if none could be tested,
 * so that a brief API outage does not hide that they were open.
 */
async function readLinksBefore(context: Context, { node, api }: ChangeTarget) {
  let links: EtcdLink[] = [];
  await waitUpTo(context, retrySeconds, "the connections between etcd's members", async () => {
    links = await readEtcdLinks(context, node);
    if (api === "ready" && links.length > 0 && links.every(({ state }) => state === "untested"))
      throw new RetryableError("no API server could test them");
  });
  return links;
}

/**
 * Whether a change may take a GPU or hugepages away on purpose, with an extension, a kernel module
 * or a sysctl. The workloads that need them are still compared with the baseline.
 */
function mayRemoveResources({ target: { node, observedNode }, change }: Attempt): boolean {
  if (change.type === "upgrade") return node.schematicId !== observedNode.schematicId;
  return configsOf(change).some(
    (config) => changedOsSettings(config, observedNode.active).length > 0,
  );
}

/** Marks the node as unverified, if that can be recorded. */
export async function recordOnNode(context: Context, attempt: Attempt): Promise<void> {
  const { node, runId } = attempt.target;
  if (!canRecord(attempt.target)) return;
  await withApi(context, async (api) => {
    const kubeNode = await getIntactNode(context, api, node);
    if (!kubeNode) return;
    await applyTransition(api, kubeNode, beginChange(ownChangeOf(context, attempt), runId));
    attempt.wasRecorded = true;
  });
}

/**
 * Marks the node as `failed` if it may have changed. Otherwise restores its earlier annotations.
 */
export async function recordFailure(context: Context, attempt: Attempt): Promise<void> {
  const { target, hasBegun } = attempt;
  const drains = disruptedBy(attempt.change) === "reboot";
  const write = (transition: Transition) => tryTransition(context, target.node, transition);
  if (hasBegun && canRecord(target)) await write(failChange(context.thisProcess.id));
  else if (hasBegun) await write(failUnrecordedChange(ownChangeOf(context, attempt)));
  else if (mayHaveJoined(target.observedNode))
    await write(cancelChange(context.thisProcess, { ...attempt, drains }));
}

const ownChangeOf = ({ thisProcess }: Context, { target, change, before }: Attempt): OwnChange => ({
  kind: change.type === "upgrade" ? "upgrade" : "config",
  processId: thisProcess.id,
  healthBefore: before,
  active: target.observedNode.active,
  configs: configsOf(change),
});

/**
 * Creates the error that forces a new plan once the Kubernetes API is back. The old plan could not
 * read the Node's annotations, so it may have missed drift or an unverified change.
 */
export const apiIsBack = () => new StalePlanError("The Kubernetes API is available again");

/** Checks that the machine, its Node and the Kubernetes API are as they were during planning. */
export async function assertAsPlanned(context: Context, attempt: Attempt): Promise<void> {
  const { target, change, hasBegun, wasRecorded } = attempt;
  const { node } = target;
  const isMember = mayHaveJoined(target.observedNode);
  const mayBeBack = isMember && target.api !== "ready" && !hasBegun;
  if (mayBeBack && (await orUnknown(anyApiServer(context).then(listNodes)))) throw apiIsBack();
  await assertMachineUnchanged(context, target, hasBegun ? configsOf(change) : []);
  // A node can join at any time, for example during an image pull. From then on the gates apply.
  if (!isMember && (await hasJoined(context, node)))
    throw new StalePlanError(`${nameOf(node)} has joined the cluster`);
  if (!wasRecorded) return;
  const kubeNode = await getIntactNode(context, await anyApiServer(context), node);
  if (kubeNode && pendingChangeOf(kubeNode)?.processId !== context.thisProcess.id)
    throw takenOverError(node);
}

/**
 * Checks that the machine has neither rebooted nor got another config since it was planned.
 *
 * @param sentConfigs - The configs that this change may already have made active.
 */
async function assertMachineUnchanged(
  { talos }: Context,
  { node, observedNode }: ChangeTarget,
  sentConfigs: readonly string[],
): Promise<void> {
  const [{ active }, bootId, [machine]] = await Promise.all([
    talos.configs(node.address),
    talos.bootId(node.address),
    talos.machineStatuses([node.address]),
  ]);
  const expected = [observedNode.active, ...sentConfigs];
  const isSame =
    bootId === observedNode.details?.bootId &&
    isUp(machine?.stage) &&
    expected.some((config) => changesBetween(active, config).length === 0);
  if (!isSame) throw new StalePlanError(`${nameOf(node)} has changed since it was planned`);
}

/**
 * Throws if another run has begun its own change of the node. That can happen because workers may
 * be changed without the lease.
 */
export function assertNotTakenOver(
  { thisProcess }: Context,
  node: NodeRef,
  kubeNode: KubernetesNode | undefined,
): void {
  const pending = pendingChangeOf(kubeNode);
  if (pending?.runId && pending.processId !== thisProcess.id) throw takenOverError(node);
}

const takenOverError = (node: NodeRef) =>
  new StopError({ code: "other-run", nodes: [node], facts: [`it is working on ${nameOf(node)}`] });

/**
 * Updates the Node's annotations, ignoring API failures. Use it only if the next run would make up
 * for a lost update. A Node with altered annotations is left alone, so that the next run reports it.
 */
export async function tryTransition(context: Context, node: NodeRef, transition: Transition) {
  const send = async () => {
    const api = await anyApiServer(context);
    const kubeNode = await getNode(api, node);
    if (!kubeNode || findAnnotationDrift(node, kubeNode, context.overrides.allow).length > 0)
      return;
    const { uncordoned } = await applyTransition(api, kubeNode, transition);
    if (uncordoned) reportUncordoned(context, node.hostname, kubeNode);
  };
  await orUnknown(send());
}
