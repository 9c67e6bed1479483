/** A reboot skips the drain only if no other node can take the pods. */
import { expect, test } from "vitest";
import { disruptionsOf, smallCluster } from "./helpers.ts";

const taints = (effect: string) => ({ spec: { taints: [{ key: "dedicated", effect }] } });

test.each([
  ["only prefers to take no pods", "PreferNoSchedule", ["c1"]],
  ["has the same taint", "NoSchedule", ["c1", "w1"]],
])("a node is drained if the only other one %s", async (_, effect, tainted) => {
  const sim = await smallCluster();
  for (const hostname of tainted) sim.cluster.patchNode(hostname, taints(effect));
  expect(disruptionsOf(await sim.reboot("w1"))).toEqual(["drain w1", "reboot w1"]);
});

test("a node is drained if the only other one has a cordon that phoebe will remove", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.after("drain w2", () => sim.kill());
  await sim.reboot("w2");
  sim.stack.node("w2").paused = true;
  sim.cordonByHand("c1");
  expect(disruptionsOf(await sim.reboot("w1"))).toEqual(["drain w1", "reboot w1"]);
});
