/** The basic life of a simulated cluster. By default, its control plane nodes are c1, c2 and c3. */
import { expect, test } from "vitest";
import { Simulation } from "../simulation.ts";

test("a new cluster comes up, and the next run has nothing to do", async () => {
  const sim = new Simulation({ workers: 2 });
  expect(await sim.up()).toMatchObject({ outcome: "succeeded", error: "" });
  expect(sim.differences()).toEqual([]);
  expect((await sim.up()).steps).toEqual([]);
});

test("Talos, Kubernetes and the configs change in one run", async () => {
  const sim = await Simulation.running({ workers: 2, storage: "ceph" });
  sim.stack.talosVersion = "v1.14.2";
  sim.stack.kubernetesVersion = "v1.36.0";
  sim.stack.patch("needsReboot");
  sim.stack.patch("network");
  expect(await sim.up()).toMatchObject({ outcome: "succeeded", error: "" });
  expect(sim.differences()).toEqual([]);
});

test("a killed upgrade resumes with the nodes that remain", async () => {
  const sim = await Simulation.running();
  sim.stack.talosVersion = "v1.14.2";
  sim.after("upgrade c2", () => sim.kill());
  expect((await sim.up()).outcome).toBe("killed");

  const { changes } = await sim.up();
  expect(changes.filter((change) => change.startsWith("upgrade"))).toEqual(["upgrade c3"]);
  expect(sim.isCordoned("c2")).toBe(false);
});

test("a removed node ends in maintenance mode", async () => {
  const sim = await Simulation.running({ storage: "longhorn" });
  expect((await sim.removeNode("c3", "reset")).changes).toEqual(["drain c3", "reset c3"]);
  expect(sim.machine("c3").stage).toBe("maintenance");
});
