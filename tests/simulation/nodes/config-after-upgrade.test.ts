/** One commit has a new Talos, and a patch that each node gets only after its upgrade. */
import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import { Simulation } from "../simulation.ts";
import { converge, expectFailed } from "../support/helpers.ts";
import { actionsOf } from "../support/stops.ts";

type Fails = (machine: Machine) => boolean;

const isUpgraded: Fails = ({ image }) => image.talosVersion !== "v1.14.1";
const lacksPatch: Fails = (machine) =>
  isUpgraded(machine) && !machine.active?.text.includes("max-pods");
const toRunAgain = (hostname: string) => ({
  instruction: expect.stringContaining(`has not reached ${hostname} yet`),
});

describe.each(["verification-failed", "halted"] as const)(
  "the stop %s after an upgrade",
  (code) => {
    async function withUpgrade(failsOn: Fails) {
      const sim = await Simulation.running();
      if (code === "halted") sim.cluster.workloads.add("DaemonSet", "tunnel", { failsOn });
      else sim.cluster.probePods.hasEgress = (machine) => !failsOn(machine);
      sim.wait(600);
      sim.stack.talosVersion = "v1.14.2";
      return sim;
    }

    test("is avoided by the patch, which each node gets before the next is upgraded", async () => {
      const sim = await withUpgrade(lacksPatch);
      sim.stack.patch("kubelet");
      await converge(sim);
    });

    test("first advises the run that applies a patch which has waited for Kubernetes", async () => {
      const sim = await withUpgrade(lacksPatch);
      Object.assign(sim.stack, { kubernetesVersion: "v1.35.2" }).patch("kubelet");
      // A node that fails its own verification gets the patch at once.
      if (code === "halted") {
        const run = await sim.up();
        expectFailed(run, [code]);
        expect(run.remedies[0]).toMatchObject(toRunAgain("c1"));
      }
      await converge(sim);
    });

    test("first advises going back once the patch has not helped, and spares the others", async () => {
      const sim = await withUpgrade(isUpgraded);
      sim.stack.patch("kubelet");
      await sim.up();
      expect(actionsOf(await sim.up())[0]).toBe("go-back");
      expect(sim.cluster.machines.filter(isUpgraded)).toHaveLength(1);
    });

    test("first advises going back if the commit has no patch", async () => {
      const sim = await withUpgrade(lacksPatch);
      sim.stack.kubernetesVersion = "v1.35.2";
      expect(actionsOf(await sim.up())[0]).toBe("go-back");
    });
  },
);
