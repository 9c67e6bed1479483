/** A reboot while tuppr has an upgrade object. */
import { expect, test } from "vitest";
import { disruptionsOf, expectFailed, smallCluster } from "../support/helpers.ts";

async function rebootBeside(status: object) {
  const sim = await smallCluster();
  const groupVersion = "tuppr.home-operations.com/v1alpha1";
  const { optionalApis } = sim.cluster;
  optionalApis.set("/apis/tuppr.home-operations.com", { preferredVersion: { groupVersion } });
  optionalApis.set(`/apis/${groupVersion}/talosupgrades`, {
    items: [{ metadata: { name: "a" }, status }],
  });
  sim.stack.patch("needsReboot", "w1");
  return sim.up();
}

test.each([
  { phase: "Draining" },
  { phase: "Unheard" },
  { phase: "Pending", completedNodes: ["c1"] },
])("an upgrade with %j holds the reboot", async (status) => {
  const run = await rebootBeside(status);
  expectFailed(run, ["other-upgrade"]);
  expect(disruptionsOf(run)).toEqual([]);
});

test.each([{}, { phase: "Completed" }])("an upgrade with %j holds nothing", async (status) => {
  expect((await rebootBeside(status)).outcome).toBe("succeeded");
});
