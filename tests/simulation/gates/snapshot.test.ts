/** Tests the `snapshot` gate: when a change takes an etcd snapshot first. */
import { expect, test } from "vitest";
import { takeSnapshot } from "../../../lib/rollout/gates/snapshot.ts";
import { converge, smallCluster } from "../support/helpers.ts";

test.each([
  [600, 1],
  [3300, 2],
])("two upgrades that are %i s apart take %i snapshots", async (seconds, count) => {
  const sim = await smallCluster({ workers: 0 });
  for (const talosVersion of ["v1.14.2", "v1.14.3"]) {
    sim.stack.talosVersion = talosVersion;
    await converge(sim);
    sim.wait(seconds);
  }
  expect(sim.cluster.snapshots.filter(({ label }) => label !== "first")).toHaveLength(count);
});

test("a recent snapshot of another kind does not replace the one before an upgrade", async () => {
  const sim = await smallCluster();
  await sim.command(async (context) => void (await takeSnapshot(context, "by-hand")));
  sim.stack.talosVersion = "v1.14.2";
  await sim.up();
  expect(sim.cluster.snapshots.at(-1)?.label).toMatch(/^before-/);
});
