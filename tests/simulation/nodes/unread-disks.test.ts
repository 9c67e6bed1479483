/** A disk that cannot be read has a way on that erases nothing unseen. */

import { expect, test } from "vitest";
import { converge, expectFailed, expectStopped, smallCluster } from "../support/helpers.ts";
import { on, userVolume } from "../support/volumes.ts";

const volume = userVolume("big", on("!system_disk", { minSize: "100GiB" }));

test("an edit that repairs pulls is advised first, and the volume then needs no consent", async () => {
  const sim = await smallCluster({ patches: ["deadNameserver"] });
  sim.machine("w1").disks.add("sdc", { size: "500GiB" });
  sim.stack.revert("deadNameserver");
  sim.stack.patch(volume, "w1");
  expectFailed(await sim.up(), ["refused", { instruction: "without the volume" }]);
  sim.stack.revert(volume, "w1");
  await converge(sim);
  sim.stack.patch(volume, "w1");
  await converge(sim);
});

test("a disk that was read, and has data, gets no advice about pulls", async () => {
  const sim = await smallCluster();
  sim.machine("w1").disks.add("sdc", { size: "500GiB", holds: "filesystem", format: "raw" });
  sim.stack.patch(volume, "w1");
  const run = await sim.up();
  expectStopped(run, ["refused", { check: "disk-data" }]);
  expect(run.error).not.toContain("pull");
});
