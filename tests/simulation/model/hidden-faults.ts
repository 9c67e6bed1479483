/**
 * The oracle's rule for the faults that only a new pod shows. It makes no exception for a test that
 * could not run. Only the user's override lets such a fault spread, or a run succeed with it.
 */

import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { MachineConfig } from "./machine-config.ts";
import { namesIn, type Run } from "./process.ts";
import { charts } from "./releases.ts";

/** What each fault leaves in a config, by the probe that finds the fault. */
const markers = {
  "pod-start": "/usr/bin/crun",
  "pod-network": "no-tunnel",
  "cluster-dns": "clusterDNS",
};
type Probe = keyof typeof markers;

const faultsIn = (config: MachineConfig | undefined) =>
  (Object.keys(markers) as Probe[]).filter((probe) => config?.text.includes(markers[probe]));

/** Whether the user has chosen to do without some test. */
export const waivesTests = (run: Run): boolean =>
  namesIn(run).some((name) => name.startsWith("untested/"));

const isAllowed = (run: Run, probe: Probe) =>
  waivesTests(run) ||
  namesIn(run).some(
    (name) => name.endsWith(`/${probe}`) || /^(network|skip\/baseline)\//.test(name),
  );

/** Reports a hidden fault that spreads, or with which a run succeeds. */
export class HiddenFaults {
  readonly #cluster: Cluster;
  readonly #report: (violation: string) => void;
  /** The machines to which phoebe has given each fault since the last successful run. */
  readonly #given = new Map<Probe, Set<Machine>>();
  #hasChangedRelease = false;

  constructor(cluster: Cluster, report: (violation: string) => void) {
    this.#cluster = cluster;
    this.#report = report;
  }

  /** Call it before a running machine gets a config. */
  onConfig(run: Run, machine: Machine, config: MachineConfig): void {
    const added = faultsIn(config).filter((probe) => !faultsIn(machine.active).includes(probe));
    for (const probe of added) {
      // One batch may have the fault untested, while the next one tests it.
      const limit = 2 * run.declared.maxUnavailableWorkers;
      if (this.#harmedBy(probe).length >= limit && !isAllowed(run, probe))
        this.#report(`untested: a fault of ${probe} spreads to ${machine.hostname}`);
      this.#given.set(probe, new Set(this.#given.get(probe)).add(machine));
    }
  }

  onRelease(): void {
    this.#hasChangedRelease = true;
  }

  onSuccess(run: Run): void {
    const { machines, workloads, probePods } = this.#cluster;
    // A machine that is alone has no other machine to reach. The user has excluded a paused one.
    const paused = run.declared.nodes.filter((node) => node.paused).map(({ hostname }) => hostname);
    const usable = machines.filter((each) => each.kubelet.value && !paused.includes(each.hostname));
    const isAlone = usable.length < 2;
    for (const probe of this.#given.keys()) {
      const [harmed] = probe === "pod-network" && isAlone ? [] : this.#harmedBy(probe);
      if (harmed && !isAllowed(run, probe))
        this.#report(`untested: the run succeeds although ${harmed.hostname} fails ${probe}`);
    }
    const silent = [...workloads.daemonSets, ...workloads.added].find(
      ({ release, version }) => release && version === charts.silent,
    );
    // A node's config may make up for such a release.
    const isBroken = !probePods.hasDns() || machines.some(probePods.isCutOff);
    if (silent && isBroken && this.#hasChangedRelease && !isAllowed(run, "cluster-dns"))
      this.#report(`untested: the run succeeds although ${silent.release} does not work`);
    this.#given.clear();
    this.#hasChangedRelease = false;
  }

  #harmedBy(probe: Probe): Machine[] {
    return [...(this.#given.get(probe) ?? [])].filter(({ active }) =>
      faultsIn(active).includes(probe),
    );
  }
}
