import { expect, test } from "vitest";
import { Simulation } from "../simulation.ts";

const annotations = (count: number) => ({
  machine: {
    nodeAnnotations: Object.fromEntries(Array.from({ length: count }, (_, i) => [`a${i}`, "1"])),
  },
});

test("a large edit is stored once, however many nodes get it", async () => {
  const sim = await Simulation.running({ controlPlane: 1, workers: 7 });
  sim.stack.patch(annotations(600));
  sim.stack.patch("kubelet");
  let stored = "";
  sim.after("applyConfig w7", () => {
    stored = sim.cluster.baseline.data["baseline.json"];
  });
  expect((await sim.up()).outcome).toBe("succeeded");
  // One node's digests take 27 KB.
  expect(stored.length).toBeLessThan(40_000);
});
