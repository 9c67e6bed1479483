/** Gives a simulated cluster the releases `cilium` and `dns`, and edits them. */

import type { Machine } from "../model/machine.ts";
import type { App } from "../model/pod.ts";
import { type Chart, charts, type SimulatedRelease } from "../model/releases.ts";
import type { Simulation } from "../simulation.ts";

/** A new version of one of the two releases. */
export interface ReleaseEdit {
  readonly release: "cilium" | "dns";
  readonly chart: Chart;
}

/** Makes the cluster's CNI a managed release, and adds DNS servers as a second release. */
export function addReleases(sim: Simulation) {
  const { workloads, probePods } = sim.cluster;
  const common = { rolls: true, badVersion: charts.crashing };
  const agents: App = Object.assign(workloads.daemonSets[0] as App, {
    ...common,
    release: "cilium",
    hostNetwork: true,
    startSeconds: 15,
  });
  const servers = workloads.add("Deployment", "servers", {
    ...common,
    release: "dns",
    replicas: 2,
  });
  const versionOn = (machine: Machine) =>
    workloads.podsOf(agents).find((pod) => pod.machine === machine)?.version;
  probePods.isCutOff = (machine) => versionOn(machine) === charts.silent;
  probePods.hasDns = () => servers.version !== charts.silent;
  sim.stack.releases = [
    { name: "apps/cilium", isManaged: true, isCni: true },
    { name: "apps/dns", isManaged: true, isCni: false },
  ];
  // The oracle only watches what was healthy some seconds before a run.
  sim.wait(30);
  return { agents, servers, versionOn };
}

/** Like `addReleases`, for a CNI that Flux updates. `roll` begins an update at one node. */
export function addFluxCni(sim: Simulation) {
  const { workloads } = sim.cluster;
  const { agents, versionOn } = addReleases(sim);
  sim.stack.releases = [];
  agents.release = undefined;
  const roll = (chart: Chart, firstHostname?: string) => {
    sim.cluster.trace(`* Flux gives the CNI the chart ${chart}`);
    const { maxUnavailable } = agents;
    // Kubernetes picks the first node at random, and the model would always pick c1.
    Object.assign(agents, { version: charts[chart], maxUnavailable: 0 });
    const first = workloads.podsOf(agents).find((pod) => pod.machine?.hostname === firstHostname);
    if (first) workloads.delete(first);
    agents.maxUnavailable = maxUnavailable;
    sim.cluster.reconcile();
  };
  const nodesWithoutAgent = () =>
    workloads.pods.flatMap(({ app, isReady, machine }) =>
      app === agents && !isReady ? (machine?.hostname ?? []) : [],
    );
  return { agents, versionOn, roll, nodesWithoutAgent };
}

/** Puts a version into a release's files, beside the release's `maxUnavailable`. */
export function declareChart(
  { stack, cluster }: Simulation,
  name: ReleaseEdit["release"],
  chart: Chart,
): void {
  cluster.trace(`* edit ${name}: ${chart}`);
  const { daemonSets, added } = cluster.workloads;
  const app = [...daemonSets, ...added].find(({ release }) => release === name) as App;
  const release = stack.releases.find((each) => each.name === `apps/${name}`) as SimulatedRelease;
  const version = charts[chart];
  release.chart = chart;
  const { maxUnavailable } = release;
  const values = { version, ...(maxUnavailable && { maxUnavailable, rolls: true }) };
  const isApplied = Object.entries(values).every(([key, value]) => app[key as keyof App] === value);
  release.edit = isApplied ? undefined : () => Object.assign(app, values);
}

/** Whether a chart does damage. */
export const isHarmful = ({ chart }: { readonly chart?: Chart }) =>
  chart === "crashing" || chart === "silent";

/** Undoes the edits of the selected releases. By default, those are the harmful edits. */
export function undoCharts(
  sim: Simulation,
  isSelected: (release: SimulatedRelease) => unknown = isHarmful,
): void {
  for (const { isCni } of sim.stack.releases.filter(isSelected))
    declareChart(sim, isCni ? "cilium" : "dns", "original");
}
