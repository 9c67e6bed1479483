/**
 * The last phase of a generated test scenario: all faults end, the simulated user corrects the
 * stack, and `pulumi up` must then make the cluster match it.
 */

import { readOverrides } from "../../../lib/rollout/connect.ts";
import type { Overrides } from "../../../lib/rollout/model/context.ts";
import { skippableGates } from "../../../lib/rollout/model/gate-table.ts";
import { dataPartitionOf } from "../model/files.ts";
import { installerOf, type Machine } from "../model/machine.ts";
import { brokenReleases, type PatchName, patches } from "../model/machine-config.ts";
import { isOlder, minorOf } from "../model/oracle.ts";
import { apiServerStateOf } from "../model/talos-status.ts";
import type { Simulation } from "../simulation.ts";
import type { StackNode } from "../stack.ts";
import { badPatches, forbiddenPatches, harmfulPatches } from "./scenario.ts";
import { finishWipe, hasLostQuorum } from "./wipes.ts";

/**
 * Ends all faults, corrects the stack and runs `up`. Returns `converged`, or why the cluster needs
 * more than phoebe can do.
 */
export async function recover(sim: Simulation): Promise<string> {
  // Healing also waits, so that replicas on uncordoned nodes are rebuilt.
  undoManualChanges(sim);
  sim.heal();
  if (!(await finishWipe(sim))) return "a reset or restore needs a repair by hand";
  // A restore brings back old cordons, and leaves replicas to be rebuilt.
  undoManualChanges(sim);
  sim.heal();
  await finishRemovals(sim);
  // A removal can move the database to a cordoned node.
  undoManualChanges(sim);
  correctStack(sim);

  const obstacle = findObstacle(sim);
  const overwriteDrift = sim.stack.nodes.map(({ hostname }) => hostname);
  const overrides = { overwriteDrift, downgradeFrom: runningVersions(sim) };
  let skipsGates = false;
  const up = async () => {
    // Repairing one etcd member of several also leads here: its API server runs without a quorum.
    if (!obstacle && isUnconfirmedOutage(sim)) {
      skipsGates = true;
      await sim.up({ ...overrides, skipGates: skipsForRepairs(sim) });
    }
    const mayNeedTwoRuns = hasUndetectableRepair(sim);
    return { ...(await sim.up(overrides)), mayNeedTwoRuns };
  };
  const hasOldHarm = sim.cluster.machines.some((machine) => sim.oracle.hasOldHarm(machine));
  // A plan cannot read kube-proxy's version without the API, and so leaves it to the next run.
  const hidesKubeProxy = !sim.cluster.hasApiServer;
  const first = await up();
  const needsSecondRun = first.error
    ? first.mayNeedTwoRuns
    : hidesKubeProxy && sim.cluster.kubeProxyVersion !== sim.stack.kubernetesVersion;
  let { error } = needsSecondRun ? await up() : first;
  const wayOut = error && !obstacle ? await tryWayOut(sim, hasOldHarm, overrides) : undefined;
  if (wayOut) error = wayOut.error;
  if (obstacle) return obstacle;

  sim.assert(!error, `convergence: ${error}`);
  await assertConverged(sim);
  if (wayOut) return `converged ${wayOut.how}`;
  if (first.error || needsSecondRun) return "converged in the second run";
  return skipsGates ? "converged after a run with skipped gates" : "converged";
}

/**
 * Gets past a gate that rightly refuses the correction, as the documentation says. Undefined if the
 * model knows of no reason for such a refusal.
 */
async function tryWayOut(sim: Simulation, hasOldHarm: boolean, overrides: Partial<Overrides>) {
  const { machines, members } = sim.cluster;
  // A first config has cut the members off from each other, so none may reboot before that is fixed.
  const firewalled = members
    .map(({ machine }) => machine)
    .filter(({ active }) => active?.blocksEtcd);
  if (firewalled.length > 1) {
    const allowsMembers = { ...patches.etcdFirewall, ingress: [{ subnet: "192.0.2.0/24" }] };
    for (const { hostname } of firewalled) sim.drift(hostname, allowsMembers);
    sim.wait(120);
  }
  // A first config has killed several kubelets. The live part of its correction revives one in each
  // run, and that node's reboot then has to wait for the others.
  const countDead = () => machines.filter(({ harm }) => harm?.breaks === "kubelet").length;
  for (let before = Infinity; hasOldHarm && countDead() > 0 && countDead() < before; ) {
    before = countDead();
    await sim.up(overrides);
  }
  const allowed = [
    // Upgrades come before the config that would end this harm.
    hasOldHarm && "daemonset|longhorn|ceph",
    // The revert needs a reboot, and storage stays degraded until then.
    machines.some(({ harm }) => harm?.breaks === "storage") && "storage:",
    // The revert changes a version, and no etcd runs that could be saved.
    !machines.some(({ etcd }) => etcd.value) && "snapshot:",
  ].filter(Boolean);
  if (allowed.length === 0 && firewalled.length < 2) return undefined;

  const pattern = new RegExp(`^(${allowed.join("|") || "$"})`);
  const mayNeedTwoRuns = hasUndetectableRepair(sim);
  const first = await upFollowingAdvice(sim, pattern, overrides);
  const { error } = first.error && mayNeedTwoRuns ? await sim.up(overrides) : first;
  return {
    error,
    how: firewalled.length > 1 ? "after a fix of the firewall alone" : "with a printed setting",
  };
}

/**
 * Runs `up`, and again for as long as its error prints a new setting.
 *
 * @param allowed - Matches the skips and the names of regressions that the user would set.
 */
export async function upFollowingAdvice(
  sim: Simulation,
  allowed: RegExp,
  overrides: Partial<Overrides> = {},
) {
  const env: Record<string, string> = {};
  for (;;) {
    const { skipGates, acceptRegressions } = readOverrides(env);
    const run = await sim.up({ ...overrides, skipGates, acceptRegressions });
    const [, variable = "", advised = ""] = /(PHOEBE_\w+)=(\S+)/.exec(run.error) ?? [];
    const value = advised
      .split(",")
      .filter((entry) => allowed.test(entry))
      .join();
    if (!value || env[variable] === value) return run;
    env[variable] = value;
  }
}

/** Skips every gate for each node, for as long as that node needs a repair. */
const skipsForRepairs = ({ stack }: Simulation) =>
  stack.nodes.flatMap(({ hostname }) =>
    skippableGates.map((gate) => `${gate}:${hostname}` as const),
  );

/**
 * Whether recovery may need two runs, because the first cannot plan every repair. That happens if
 * an API outage hides the state of other nodes, or if a node with a bad config needs another image
 * too. phoebe cannot know which of the two is at fault, and may replace the image first.
 */
function hasUndetectableRepair({ cluster, stack }: Simulation): boolean {
  const { machines, hasApiServer } = cluster;
  if (!hasApiServer) return machines.length > 1 && machines.some((each) => each.isBrokenByConfig);
  return machines.some(
    ({ isBrokenByConfig, active, image }) =>
      (isBrokenByConfig || active?.harm) && installerOf(image) !== installerOf(stack),
  );
}

/**
 * Removes the volumes, and manual cordons that would keep replicas from returning.
 */
function undoManualChanges({ cluster, oracle, stack }: Simulation): void {
  cluster.storage.detached = [];
  for (const machine of cluster.machines) machine.volumePaths = [];
  const needsEveryNode = cluster.storage.kind !== "none" || stack.healthChecks.length > 0;
  for (const machine of oracle.manualCordons) {
    const { hostname } = machine;
    if (!needsEveryNode && machine !== cluster.workloads.databaseHost) continue;
    if (cluster.nodes.has(hostname)) cluster.patchNode(hostname, { spec: { unschedulable: null } });
    oracle.manualCordons.delete(machine);
  }
  cluster.reconcile();
}

/**
 * Completes interrupted removals, or declares the node again if the cluster needs a repair first.
 */
async function finishRemovals(sim: Simulation): Promise<void> {
  const { cluster, stack } = sim;
  const isInCluster = (machine: Machine) =>
    cluster.nodes.has(machine.hostname) || cluster.memberOf(machine);
  for (const machine of cluster.machines) {
    const { hostname } = machine;
    if (
      stack.nodes.some((node) => node.hostname === hostname) ||
      !(isInCluster(machine) || machine.active)
    )
      continue;

    const allowsRemoval = (other: Machine) =>
      (other === machine && !other.harm) ||
      (other.fullyHealthySince < Infinity &&
        other.isReachable &&
        !other.isDrained &&
        !other.harm &&
        !other.failsEtcdCheck);
    if (isInCluster(machine) && machine.isReachable && cluster.machines.every(allowsRemoval)) {
      const { error } = await sim.removeNode(hostname, "reset");
      sim.assert(!error, `convergence of remove-node: ${error}`);
    } else {
      stack.nodes.push(stack.removed.get(hostname) as StackNode);
    }
  }
}

/**
 * Whether all API servers are down, but Talos cannot confirm that for every node. phoebe's gates
 * then block the repair on purpose, and the user has to skip them.
 */
function isUnconfirmedOutage({ cluster, stack }: Simulation): boolean {
  const confirms = (machine?: Machine) => machine?.active && apiServerStateOf(machine) === "down";
  const controlPlane = stack.nodes.filter(({ role }) => role === "controlplane");
  return (
    cluster.exists &&
    !cluster.hasApiServer &&
    !controlPlane.every(({ address }) => confirms(cluster.machineAt(address)))
  );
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
  stack.allowQuorumLoss = true;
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
    node.paused = false;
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

const isBrokenRelease = (version: string) => Object.values(brokenReleases).includes(version);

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

/** Returns why the cluster needs manual recovery, if it does. Convergence is then not checked. */
function findObstacle({ cluster }: Simulation): string | undefined {
  const { members, machines, nodes } = cluster;
  if (hasLostQuorum(cluster)) return "etcd lost its quorum with its disks";

  const lost = members.map(({ machine }) => machine).filter(({ etcdData }) => !etcdData);
  const empty = machines.filter(
    ({ hostname, etcdData }) => hostname[0] === "c" && !etcdData && nodes.has(hostname),
  );
  if (lost.some(({ hostname }) => !nodes.has(hostname)))
    return "a member of etcd lost its disk before it had a Node";
  if (lost.length > 0 && empty.length > 1) return "several control plane nodes lost their disks";

  const configured = machines.filter(({ active }) => active);
  const versions = [
    configured.map(({ image }) => image.talosVersion),
    configured.flatMap(kubernetesVersionsOf),
  ];
  const spreadOf = (minors: number[]) => Math.max(...minors) - Math.min(...minors);
  if (versions.some((list) => spreadOf(list.map(minorOf)) > 1))
    return "nodes are several versions apart";
  if (machines.some(({ isReachable }) => !isReachable)) return "a first config locked the user out";
  return undefined;
}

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
  sim.assert(problems.length === 0, `convergence: ${problems.join(", ")}`);

  const { outcome, steps } = await sim.up();
  sim.assert(outcome === "succeeded" && steps.length === 0, `clean: the next run starts ${steps}`);
}
