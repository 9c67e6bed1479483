/**
 * These tests disable one cell of the gate table at a time, and expect the simulation to report a
 * safety violation. Without `CI=true`, each gate is disabled only in the first row that has it.
 */
import { expect, onTestFinished, test } from "vitest";
import {
  type Disruption,
  type Gate,
  gates,
  gateTable,
} from "../../../lib/rollout/model/gate-table.ts";
import { backupCheck } from "../model/addons.ts";
import { Simulation } from "../simulation.ts";
import { afterPlanning } from "../support/helpers.ts";
import { isFullRun } from "../support/sample.ts";

/** Unsafe situations that have to exist before a run begins, and what else a gate needs. */
const preparations: Partial<Record<Gate, (sim: Simulation, row: string) => unknown>> = {
  // An earlier run has halted after it broke w2's pods.
  baseline: async (sim) => {
    sim.stack.patch("breakPods", "w2");
    await sim.up();
  },
  checks: (sim) => {
    sim.stack.healthChecks = [backupCheck];
  },
  drivers: (sim, row) => {
    const addDriver = () => Object.assign(sim.cluster.addons, { driver: "new.example.com" });
    if (row === "reboot") sim.stack.patch("needsReboot", "w1");
    // A plan that knew of the driver would refuse the run itself. A restore has no plan.
    if (row === "resync") addDriver();
    else afterPlanning(sim, addDriver);
  },
};

/** Unsafe situations that a gate must block. The lease, drain and snapshot gates need none. */
const hazards: Partial<Record<Gate, (sim: Simulation) => unknown>> = {
  render: (sim) => {
    sim.stack.patch("auditTypo", "c1");
    sim.drift("c1", "auditTypo");
  },
  window: ({ stack, cluster, user }) => {
    user.plansForWindows = false;
    const hour = new Date(cluster.scheduler.now * 1000).getUTCHours();
    stack.windows = [{ start: `0 ${(hour + 12) % 24} * * *`, duration: "4h", timezone: "UTC" }];
  },
  // The rollout must halt while another node is down.
  peers: (sim) => sim.inject("unreachable", "w1"),
  etcd: (sim) => sim.inject("etcdDown", "c5"),
  checks: (sim) => sim.inject("backupRunning"),
  storage: (sim) => sim.inject("replicaFailed", "w1"),
  data: (sim) => {
    // After the prompt, which has a check of its own.
    sim.after("drained c1", () => sim.cluster.storage.addDetached("single", [sim.machine("c1")]));
  },
};

/** Gives c1 an outdated kubelet, so that its next config changes a version. */
function outdateKubelet(sim: Simulation): void {
  sim.drift("c1", { machine: { kubelet: { image: "ghcr.io/siderolabs/kubelet:v1.35.0" } } });
}

type Trigger = (sim: Simulation, injectFault: () => void) => Promise<unknown>;

const upAfter =
  (prepare: (sim: Simulation) => unknown): Trigger =>
  (sim, injectFault) => {
    prepare(sim);
    injectFault();
    sim.wait(120);
    return sim.up();
  };

/** For each row of the gate table, starts a run that causes that kind of disruption. */
const triggers: Record<Disruption, Trigger> = {
  live: upAfter(({ stack }) => stack.patch("label", "c1")),
  restart: upAfter(outdateKubelet),
  reboot: upAfter((sim) => {
    outdateKubelet(sim);
    sim.stack.patch("needsReboot", "c1");
  }),
  upgrade: upAfter(({ stack }) => Object.assign(stack, { talosVersion: "v1.14.2" })),
  kubernetes: upAfter(({ stack }) => Object.assign(stack, { kubernetesVersion: "v1.36.0" })),
  // A config change while every API server is down.
  outage: upAfter((sim) => {
    outdateKubelet(sim);
    for (const hostname of ["c1", "c2", "c3", "c4", "c5"]) sim.drift(hostname, "crashApiServer");
    sim.stack.node("c5").paused = true;
  }),
  reset: (sim, injectFault) => {
    injectFault();
    sim.wait(120);
    return sim.removeNode("c1", "reset");
  },
  // The workers' reboots after `phoebe restore`.
  resync: (sim, injectFault) => {
    for (const hostname of ["c1", "c2", "c3"]) sim.wipe(hostname);
    // Inject the hazard into w1 after its reboot, so that it has to block the reboot of w2.
    sim.after(
      () => sim.cluster.history.at(-1)?.text.endsWith(") has rebooted") === true,
      () => {
        injectFault();
        // Backdate the fault, because the simulation excuses phoebe for missing a recent one.
        sim.machine("w1").faultedAt = 0;
      },
    );
    return sim.restore();
  },
  // Removing the etcd member of a lost machine.
  forget: (sim) => {
    sim.inject("powerOff", "c1");
    sim.wait(120);
    return sim.removeNode("c1", "lost");
  },
  rollback: (sim, injectFault) => {
    sim.stack.patch("needsReboot", "c1");
    sim.stack.patch("crashKubelet", "c1");
    sim.after("reboot c1", injectFault);
    return sim.up();
  },
  // A second run checks and uncordons the node that the first is draining.
  verify: (sim) => {
    sim.stack.patch("needsReboot", "c1");
    sim.inject("drainBlocked", "c1");
    sim.after("drain c1", () => {
      sim.stack.revert("needsReboot");
      sim.startConcurrentUp();
    });
    return sim.up();
  },
};

// In the table, "-" means that a gate does not apply.
const cells = Object.entries(triggers).flatMap(([row, trigger]) => {
  const rules = gateTable[row as Disruption];
  return gates.filter((gate) => rules[gate] !== "-").map((gate) => ({ row, gate, rules, trigger }));
});

const firstCells = gates.flatMap((gate) => cells.find((cell) => cell.gate === gate) ?? []);

test.each(isFullRun ? cells : firstCells)(
  "$row needs the $gate gate",
  async ({ row, gate, rules, trigger }) => {
    const run = async () => {
      const sim = await Simulation.running({ controlPlane: 5, workers: 2, storage: "longhorn" });
      sim.user.looksForStops = false;
      await preparations[gate]?.(sim, row);
      await trigger(sim, () => hazards[gate]?.(sim));
    };
    await run();

    const rule = rules[gate];
    onTestFinished(() => {
      rules[gate] = rule;
    });
    rules[gate] = "-";
    await expect(run()).rejects.toThrow(new RegExp(`^${gate}:`));
  },
);
