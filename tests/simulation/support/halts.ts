/** One halt for each kind of cause. tests/formats/stored-by-0.9.0.json has what 0.9.0 stored for each. */

import type { Machine } from "../model/machine.ts";
import type { PatchName } from "../model/machine-config.ts";
import { type Setup, Simulation } from "../simulation.ts";
import { addReleases, declareChart, undoCharts } from "./releases.ts";

/** How a rollout gets halted, and what then hides its fault for a while. */
interface Halt {
  readonly setup?: Setup;
  /** Makes the bad edit, and returns the function that undoes it. */
  edit(sim: Simulation): () => unknown;
  hide?(sim: Simulation): unknown;
}

const isEdited = ({ active }: Machine) => active?.text.includes("10250") === true;
const pause = (hostname: string) => (sim: Simulation) =>
  Object.assign(sim.stack.node(hostname), { paused: true });

function patching(sim: Simulation, patch: PatchName, ...hostnames: string[]) {
  sim.wait(60);
  sim.stack.patch(patch, ...hostnames);
  return () => sim.stack.revert(patch);
}

function releasing(sim: Simulation, ...edit: ["cilium" | "dns", "crashing" | "silent"]) {
  addReleases(sim);
  declareChart(sim, ...edit);
  return () => undoCharts(sim);
}

const inlineAgent = (argument: string) => {
  const template = { spec: { containers: [{ args: [argument] }] } };
  const metadata = { name: "agent", namespace: "apps" };
  const objects = [{ apiVersion: "apps/v1", kind: "DaemonSet", metadata, spec: { template } }];
  return { cluster: { inlineManifests: [{ name: "agent", contents: JSON.stringify(objects) }] } };
};

export const halts = {
  daemonSet: { edit: (sim) => patching(sim, "breakPodsLive", "w1", "w2"), hide: pause("w1") },
  movablePod: {
    edit(sim) {
      sim.cluster.workloads.add("Deployment", "shop", { on: ["w1"], failsOn: isEdited });
      return patching(sim, "network", "w1", "w2");
    },
    hide(sim) {
      const { workloads } = sim.cluster;
      sim.cordonByHand("w1");
      for (const pod of workloads.pods) if (pod.app.name === "shop") workloads.delete(pod);
      sim.wait(60);
      sim.uncordonByHand("w1");
    },
  },
  probeOfOtherNode: {
    edit(sim) {
      sim.cluster.probePods.hasEgress = ({ hostname }) =>
        hostname !== "w2" || !isEdited(sim.machine("w1"));
      return patching(sim, "network", "w1");
    },
    hide: (sim) => sim.cluster.workloads.fill(sim.machine("w2")),
  },
  otherNodeNotReady: {
    edit(sim) {
      const cutsOff = (cause: Machine, victim: Machine) =>
        isEdited(cause) && victim.hostname === "w2";
      sim.cluster.partitions.add({ breaks: "readiness", cutsOff });
      return patching(sim, "network", "c1", "w1");
    },
    hide: pause("w2"),
  },
  verification: {
    edit(sim) {
      sim.cluster.probePods.hasApiService = ({ hostname, image }) =>
        hostname !== "w1" || image.talosVersion !== "v1.14.2";
      sim.stack.talosVersion = "v1.14.2";
      return () => Object.assign(sim.stack, { talosVersion: "v1.14.1" });
    },
    hide: pause("w1"),
  },
  loadBalancer: {
    edit(sim) {
      const answers = () => !sim.cluster.machines.some(isEdited);
      sim.cluster.loadBalancers.push({
        name: "gateway",
        ip: "192.0.2.200",
        answers,
        hasReadyPod: () => true,
      });
      return patching(sim, "network", "w1", "w2");
    },
  },
  storage: {
    setup: { workers: 3, storage: "longhorn" },
    edit: (sim) => patching(sim, "breakReplication", "w1", "w2"),
  },
  kubernetes: {
    edit(sim) {
      sim.cluster.probePods.hasDns = () => sim.cluster.kubeProxyVersion !== "v1.35.2";
      sim.stack.kubernetesVersion = "v1.35.2";
      return () => Object.assign(sim.stack, { kubernetesVersion: "v1.35.1" });
    },
  },
  manifests: {
    setup: { patches: [inlineAgent("run")] },
    edit(sim) {
      const node = sim.stack.node("c1");
      node.patches = [inlineAgent("crash")];
      return () => Object.assign(node, { patches: [inlineAgent("run")] });
    },
  },
  crashingRelease: { edit: (sim) => releasing(sim, "dns", "crashing") },
  silentRelease: {
    edit: (sim) => releasing(sim, "dns", "silent"),
    hide(sim) {
      for (const machine of sim.cluster.machines) sim.cluster.workloads.fill(machine);
    },
  },
} satisfies Record<string, Halt>;

/** Runs a bad edit until it has halted its rollout. */
export async function haltBy({ setup, edit }: Halt) {
  const sim = await Simulation.running({ controlPlane: 1, workers: 2, ...setup });
  const undo = edit(sim);
  return { sim, undo, run: await sim.up() };
}
