/** The run after a kill verifies as much as the killed one would have. */
import { test } from "vitest";
import { converge, expectFailed, smallCluster } from "../support/helpers.ts";

test("a live edit does not cut the verification of an interrupted upgrade short", async () => {
  const sim = await smallCluster();
  sim.stack.node("w1").talosVersion = "v1.14.2";
  sim.stack.patch("label", "w1");
  sim.after("upgrade w1", () => sim.kill());
  await sim.up();
  sim.after("applyConfig w1 no-reboot", () => sim.later(20, () => sim.inject("kubeletDown", "w1")));
  expectFailed(await sim.up(), ["not-rolled-back", "kubelet"]);
});

test("a config that is still in try mode does not revert during its verification", async () => {
  const sim = await smallCluster();
  sim.stack.patch("blackholeRoute", "w1");
  sim.after("applyConfig w1 try", () => sim.kill());
  await sim.up();
  sim.wait(40);
  await converge(sim);
});
