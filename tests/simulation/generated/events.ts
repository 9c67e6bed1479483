/**
 * Applies a generated test scenario's stack edits and incidents to the simulation. One that is
 * impossible in the current state, such as cordoning a node that has not joined, is skipped.
 */
import type { Machine } from "../model/machine.ts";
import { patchConfig } from "../model/machine-config.ts";
import type { Simulation } from "../simulation.ts";
import { otherSchematic, Stack, type StackNode } from "../support/stack.ts";
import type { Edit, Incident } from "./scenario.ts";

/** Returns the declared node at an index, which wraps around. */
export const nodeAt = ({ stack }: Simulation, index: number) =>
  stack.nodes[index % stack.nodes.length] as StackNode;

/** Applies an edit to the simulated stack file. */
export function applyEdit(sim: Simulation, edit: Edit): void {
  const { stack, cluster } = sim;
  cluster.trace(`* edit ${JSON.stringify(edit)}`);
  switch (edit.type) {
    case "patch":
      for (const node of edit.node === "all" ? stack.nodes : [nodeAt(sim, edit.node)]) {
        if (node.patches.includes(edit.patch)) stack.revert(edit.patch, node.hostname);
        else stack.patch(edit.patch, node.hostname);
      }
      break;
    case "talos":
      stack.talosVersion = talosVersionFor(sim, edit.version);
      break;
    case "kubernetes":
      stack.kubernetesVersion = edit.version;
      break;
    case "schematic":
      stack.schematicId = otherSchematic;
      break;
    case "canary": {
      const node = nodeAt(sim, edit.node);
      node.talosVersion = node.talosVersion ? undefined : talosVersionFor(sim, edit.version);
      break;
    }
    case "pause":
      sim.oracle.onUnadvisedPause(sim.machine(nodeAt(sim, edit.node).hostname));
      nodeAt(sim, edit.node).paused = !nodeAt(sim, edit.node).paused;
      break;
    case "raiseGeneration":
      // A higher `generation` permits phoebe to reinstall the node after a wipe.
      nodeAt(sim, edit.node).generation++;
      break;
    case "addNode": {
      // Hostnames are c1 to c5 for the control plane, and w1 to w5 for workers.
      const count = cluster.machines.filter(({ hostname }) => hostname[0] === edit.prefix).length;
      if (count >= 5) break;
      const { hostname } = sim.addNode(`${edit.prefix}${count + 1}`);
      if (edit.isUsed) sim.preinstallTalos(hostname, talosVersionFor(sim, "v1.14.0"));
      break;
    }
    case "revert": {
      const { talosVersion, kubernetesVersion, schematicId } = new Stack();
      Object.assign(stack, { kubernetesVersion, schematicId });
      stack.talosVersion = talosVersionFor(sim, talosVersion);
      for (const node of stack.nodes) node.patches = [];
    }
  }
}

/** What stands for each version of a scenario if its cluster starts at Talos 1.15. */
export const onNewTalos: Readonly<Record<string, string>> = {
  "v1.13.0": "v1.14.1",
  "v1.14.0": "v1.15.0",
  "v1.14.1": "v1.15.1",
  "v1.14.2": "v1.15.2",
  "v1.15.0": "v1.15.2",
};

/** Moves a scenario's version of Talos to the minor version at which its cluster has started. */
export const talosVersionFor = ({ initialTalosVersion }: Simulation, version: string) =>
  initialTalosVersion.startsWith("v1.15.") ? (onNewTalos[version] ?? version) : version;

/** Applies a fault, a manual change or another external event to the simulation. */
export function applyIncident(sim: Simulation, incident: Incident): void {
  const { hostname } = nodeAt(sim, "node" in incident ? incident.node : 0);
  switch (incident.type) {
    case "fault":
    case "clusterFault": {
      const end =
        incident.type === "fault"
          ? sim.inject(incident.fault, hostname)
          : sim.inject(incident.fault);
      if (incident.seconds) sim.later(incident.seconds, end);
      break;
    }
    case "powerCut":
      sim.powerCycle(hostname);
      break;
    case "wipe":
      sim.wipe(hostname);
      break;
    case "losePulumiState":
      sim.losePulumiState();
      break;
    case "kill":
      sim.kill();
      break;
    case "concurrentUp":
      if (incident.edit) applyEdit(sim, incident.edit);
      void sim.startConcurrentUp();
      break;
    default:
      if (sim.machine(hostname).isHealthy && sim.nodeObject(hostname))
        changeByHand(sim, sim.machine(hostname), incident);
  }
}

function changeByHand(sim: Simulation, machine: Machine, incident: Incident): void {
  const { hostname, image } = machine;
  if (incident.type === "drift") drift(sim, machine, incident);
  if (incident.type === "cordon" && !sim.isCordoned(hostname)) sim.cordonByHand(hostname);
  // Patch release 3 is newer than any that a scenario declares for the same minor version.
  if (incident.type === "upgradeByHand")
    sim.upgradeByHand(hostname, image.talosVersion.replace(/\d+$/, "3"));
}

function drift(
  sim: Simulation,
  machine: Machine,
  { patch, isStaged }: Extract<Incident, { type: "drift" }>,
): void {
  if (!machine.active || !machine.isReachable) return;
  const config = patchConfig(machine.active, patch);
  if (config.text === machine.active.text) return;
  sim.drift(
    machine.hostname,
    patch,
    isStaged ? "staged" : patch === "needsReboot" ? "reboot" : "no-reboot",
  );
}
