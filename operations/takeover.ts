import { inParallel } from "../clients/process.ts";
import { kubernetesCredentials, talosCredentials } from "../config/certificates.ts";
import type { OpenedStack } from "../config/load.ts";
import { kubernetesPathProblem } from "../config/versions.ts";
import { type ObservedApps, observeApps } from "../rollout/apps/observe.ts";
import { controlPlaneOf } from "./inputs.ts";
import { findNode, Kubernetes } from "./kubernetes.ts";
import { unfinishedIn } from "./marks.ts";
import type { PlannedScript } from "./plan.ts";
import type { ReconfigureInput } from "./reconfigure.ts";
import { describeMissing } from "./storage.ts";
import { Talos } from "./talos.ts";
import type { UpgradeKubernetesInput } from "./upgrade-kubernetes.ts";
import { Failure } from "./wait.ts";

/** What runs in the cluster already. What Pulumi's state does not know of it is imported, not made again. */
export interface Running {
  /** The control plane node whose API server answers; the first where none does. */
  readonly address: string;
  readonly apps: ObservedApps;
  readonly warnings: readonly string[];
  /** The hostnames of nodes that are in the cluster. */
  readonly nodes: ReadonlySet<string>;
  /** The marks of nodes at which an earlier run ended early, by hostname. */
  readonly unfinished: ReadonlyMap<string, string>;
  /** Whether every machine has said that it waits for its first configuration: then none has to wait for another. */
  readonly isNew?: boolean;
  /** In a preview: what the cluster's storage lacks. */
  readonly missingStorage?: string;
  /** In a preview: the machines of the owner's own program that are yet to be made. */
  readonly newMachines?: readonly string[];
  readonly kubernetesVersion?: string;
}

export async function findRunning(stack: OpenedStack, isPreview: boolean): Promise<Running> {
  const addresses = controlPlaneOf(stack).map(({ address }) => address);
  const credentials = await kubernetesCredentials(stack.bundle);
  // The first that is ready, in their order: another one each time would be a change of the provider.
  const asked = addresses.map(async (address) => {
    const kubernetes = new Kubernetes(address, credentials);
    await kubernetes.get("/readyz", 2_000);
    return { address, kubernetes };
  });
  const [answer] = (await Promise.allSettled(asked)).flatMap((each) =>
    each.status === "fulfilled" ? [each.value] : [],
  );
  if (!answer) {
    const isNew = !isPreview && (await areNew(stack));
    const nothing = {
      apps: await observeApps(undefined, stack),
      warnings: [],
      nodes: new Set<string>(),
      unfinished: new Map(),
    };
    return { address: addresses[0] ?? "", ...nothing, isNew };
  }
  const { address, kubernetes } = answer;
  const [{ gitVersion }, nodes, missingStorage, apps] = await Promise.all([
    kubernetes.get<{ gitVersion: string }>("/version"),
    kubernetes.nodes(),
    isPreview ? describeMissing(kubernetes) : "",
    observeApps(kubernetes, stack),
  ]);
  // Talos would be upgraded before Kubernetes refuses.
  const problem = kubernetesPathProblem(gitVersion, stack.kubernetesVersion);
  if (problem) throw new Failure(`${problem}.`);
  if (apps.refusals.length > 0) throw new Failure(apps.refusals.join("\n"));
  return {
    address,
    apps,
    warnings: apps.warnings,
    nodes: new Set(stack.nodes.flatMap((node) => (findNode(nodes, node) ? [node.hostname] : []))),
    unfinished: unfinishedIn(nodes),
    missingStorage,
    kubernetesVersion: gitVersion,
  };
}

/**
 * In a preview: a running node of which Pulumi has no record is asked what it has.
 * Where it does not answer, its scripts stay without a comparison.
 */
export function compareWithNodes(
  planned: readonly (PlannedScript | undefined)[],
  { nodes, kubernetesVersion }: Running,
  { bundle }: OpenedStack,
): Promise<(PlannedScript | undefined)[]> {
  let talos: Promise<Talos> | undefined;
  return inParallel(planned, 8, async (script) => {
    if (!script || script.before) return script;
    const after = script.after as ReconfigureInput & UpgradeKubernetesInput;
    if (script.verb === "upgrade-kubernetes" && kubernetesVersion)
      return { ...script, before: { ...after, kubernetesVersion } };
    if (!["upgrade-talos", "reconfigure"].includes(script.verb) || !nodes.has(after.node.hostname))
      return script;
    talos ??= talosCredentials(bundle).then((credentials) => new Talos(credentials));
    const { address } = after.node;
    const asked = talos.then((one) => Promise.all([one.running(address), one.configs(address)]));
    const [runs, configs] = await asked.catch(() => []);
    if (!runs || !configs) return script;
    const before = {
      ...after,
      talosVersion: runs.version,
      schematicId: runs.schematic,
      machineConfig: configs.active,
    };
    return { ...script, before, isTakenOver: true };
  });
}

async function areNew({ nodes }: OpenedStack): Promise<boolean> {
  const talos = new Talos({ ca: "", crt: "", key: "" }); // a machine in maintenance mode asks for none
  const answers = await inParallel(nodes, 8, ({ address }) => talos.isWaiting(address));
  return answers.every(Boolean);
}
