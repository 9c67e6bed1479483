/**
 * The last phase of a generated test scenario: all faults end, the simulated user corrects the
 * stack, and runs what is left to do. That may stop, but only with a step that works.
 */

import { dataPartitionOf } from "../model/disks.ts";
import type { Machine } from "../model/machine.ts";
import type { PatchName } from "../model/machine-config.ts";
import { isOlder, minorOf } from "../model/oracle.ts";
import type { Simulation } from "../simulation.ts";
import { undoCharts } from "../support/releases.ts";
import { oneRunNamesOf } from "../support/stops.ts";
import { type Command, isBrokenRelease, runWithAdvice } from "./advice.ts";
import { badPatches, forbiddenPatches, harmfulPatches, type Tally } from "./scenario.ts";
import { unfinishedWipesOf } from "./wipes.ts";

const unfinished = "still stopped after several steps that worked";

/** Returns the scenario's outcome. */
export async function recover(sim: Simulation, tally: Tally): Promise<string> {
  let isUnattended = true;
  const finish = async (command: Command) => {
    const { result, remedies } = await runWithAdvice(sim, command);
    for (const step of remedies) tally(`step: ${step}`);
    isUnattended &&= remedies.length === 0;
    return result.outcome === "succeeded";
  };

  for (const node of sim.stack.nodes) node.paused = false;
  sim.heal();
  for (const command of unfinishedWipesOf(sim)) {
    correctStack(sim);
    if (!(await finish(command))) return unfinished;
    // Its replicas have to be rebuilt.
    sim.wait(300);
  }
  correctStack(sim);
  // A plan cannot read kube-proxy's version without the API, and so leaves it to the next run.
  const hidesKubeProxy = !sim.cluster.hasApiServer;
  if (!(await finish(() => sim.up()))) return unfinished;
  if (hidesKubeProxy && sim.cluster.kubeProxyVersion !== sim.stack.kubernetesVersion)
    await finish(() => sim.up());
  // A newer kube-proxy is only a warning, which has the command that downgrades it.
  if (isOlder(sim.stack.kubernetesVersion, sim.cluster.kubeProxyVersion)) {
    const { warnings } = (await sim.preview()).shown;
    const allow = oneRunNamesOf({ remedies: warnings.flatMap(({ remedies = [] }) => remedies) });
    isUnattended = false;
    sim.user.exported = { allow };
    if (!(await finish(() => sim.up()))) return unfinished;
  }
  if (sim.stack.nodes.some(({ paused }) => paused)) return "completed without a node, now paused";
  await assertConverged(sim);
  return isUnattended ? "completed" : "completed after printed steps";
}

/**
 * Edits the stack as phoebe's errors advise: reverts bad patches, picks valid versions, unpauses
 * nodes, and raises the `generation` of wiped nodes, which permits reinstalling them.
 */
function correctStack(sim: Simulation): void {
  const { stack } = sim;
  const machines = stack.nodes.map(({ hostname }) => sim.machine(hostname));
  const configured = machines.filter(({ active }) => active);
  for (const patch of [...badPatches, ...harmfulPatches, ...forbiddenPatches]) stack.revert(patch);
  undoCharts(sim);
  stack.allow = [...stack.allow, "quorum/two-nodes"];
  stack.talosVersion = reachableVersion(
    stack.talosVersion,
    configured.map(({ image }) => image.talosVersion),
  );
  stack.kubernetesVersion = reachableVersion(
    stack.kubernetesVersion,
    configured.flatMap(kubernetesVersionsOf),
  );
  // A broken release is left by going back.
  if ([stack.kubernetesVersion, ...configured.flatMap(kubernetesVersionsOf)].some(isBrokenRelease))
    stack.kubernetesVersion = reachableVersion("v1.35.1", configured.flatMap(kubernetesVersionsOf));

  for (const node of stack.nodes) {
    const machine = sim.machine(node.hostname);
    node.talosVersion = undefined;
    node.patches.push(...immutablePatchesOf(machine, configured));
    if (machine.active) continue;
    node.generation++;
    node.eraseData = [dataPartitionOf(machine)];
    const onDisk = machine.image.talosVersion;
    if (minorOf(onDisk) !== minorOf(stack.talosVersion) || isOlder(stack.talosVersion, onDisk))
      machine.installed = undefined;
  }
}

/**
 * Returns the patches with immutable settings that a node was installed with, and has to keep. A
 * control plane node that has not joined needs those of the members.
 */
function immutablePatchesOf(machine: Machine, configured: readonly Machine[]): PatchName[] {
  const controlPlane = configured.filter(({ isControlPlane }) => isControlPlane);
  const member = controlPlane.find(({ etcdData }) => etcdData) ?? controlPlane[0];
  const isJoining = machine.hostname.startsWith("c") && !machine.etcdData;
  const text = (isJoining ? member : machine)?.active?.text ?? "";
  return [
    ...(text.includes("172.20.") ? ["podSubnet" as const] : []),
    ...(text.includes("other-key") ? ["serviceAccountKey" as const] : []),
  ];
}

const kubernetesVersionsOf = ({ active }: Machine) =>
  [active?.controlPlaneVersion, active?.kubeletVersion].flatMap((version) => version || []);

/** Every version of Talos and Kubernetes that runs anywhere. */
export const runningVersions = ({ cluster }: Simulation) => [
  cluster.kubeProxyVersion,
  ...cluster.machines.flatMap((machine) => [
    machine.image.talosVersion,
    ...kubernetesVersionsOf(machine),
  ]),
];

/**
 * Returns the declared version if every node can go to it, or else the newest running one. A patch
 * version is always reachable, as guarantee 17 says.
 */
function reachableVersion(declared: string, running: readonly string[]): string {
  if (running.every((version) => [0, 1].includes(minorOf(declared) - minorOf(version))))
    return declared;
  return running.reduce((newest, version) => (isOlder(newest, version) ? version : newest));
}

/** Guarantee 12, which a run that has succeeded must keep. */
async function assertConverged(sim: Simulation): Promise<void> {
  const { cluster, oracle, stack } = sim;
  sim.wait(120);
  const problems = sim.differences();
  for (const { hostname } of stack.nodes) {
    const machine = sim.machine(hostname);
    if (!machine.isHealthy) problems.push(`${hostname} is unhealthy`);
    if (sim.isCordoned(hostname) && !oracle.manualCordons.has(machine))
      problems.push(`${hostname} is cordoned`);
  }
  if (cluster.kubeProxyVersion !== stack.kubernetesVersion) problems.push("kube-proxy is outdated");
  sim.assert(problems.length === 0, `success: ${problems.join(", ")}`);

  const { outcome, steps } = await sim.up();
  sim.assert(outcome === "succeeded" && steps.length === 0, `clean: the next run starts ${steps}`);
}
