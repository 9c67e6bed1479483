/** Talos creates volumes one after the other, so a volume's fate depends on the earlier ones. */
import { expect, test } from "vitest";
import { formatRefusals } from "../../../lib/rollout/format/plan.ts";
import type { Patch } from "../model/machine-config.ts";
import { converge, smallCluster } from "../support/helpers.ts";
import { byName, on, userVolume, wholeDisk } from "../support/volumes.ts";

const sdc = byName("sdc");

/** A cluster whose worker has a blank disk of 64 GiB, and is about to get these patches. */
async function declaring(patches: Patch[], running: Patch[] = []) {
  const sim = await smallCluster();
  sim.machine("w1").disks.add("sdc");
  for (const patch of running) sim.drift("w1", patch);
  sim.stack.node("w1").patches = [...running, ...patches];
  return sim;
}

test.each<[string, Patch[], Patch[], string]>([
  ["is as large as its disk", [userVolume("a", on(sdc, { minSize: "64GiB" }))], [], "no room"],
  [
    "loses its disk to a partition",
    [userVolume("a", on(sdc)), userVolume("b", wholeDisk(sdc))],
    [],
    "would find another volume's new partition",
  ],
  [
    "follows a volume that has failed",
    [userVolume("b", on(sdc, { minSize: "1GiB" }))],
    [userVolume("a", on(byName("sdz")))],
    "Correct or remove the volume u-a",
  ],
])("a volume that %s is refused", async (_, patches, running, reason) => {
  const { refusals } = (await (await declaring(patches, running)).preview()).prevented;
  expect(refusals).toHaveLength(1);
  expect(formatRefusals(refusals)).toContain(reason);
});

test("a volume gets the space that a negative maxSize leaves", async () => {
  const sim = await declaring([
    userVolume("video", on(sdc, { maxSize: "-20GiB" })),
    userVolume("cache", on(sdc, { minSize: "1GiB" })),
  ]);
  await converge(sim);
  const { partitions } = sim.machine("w1").disks.get("sdc");
  expect(partitions.map(({ label }) => label)).toEqual(["u-video", "u-cache"]);
});
