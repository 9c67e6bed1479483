/** What `phoebe restore` does for replicated storage. */
import { expect, test } from "vitest";
import {
  disruptionsOf,
  expectFailed,
  expectStopped,
  expectSuccess,
  smallCluster,
} from "../support/helpers.ts";

test("a replica on a worker is no copy, because the snapshot may not know it", async () => {
  const sim = await smallCluster({ storage: "longhorn" });
  sim.cluster.storage.addDetached("a", sim.cluster.machines);
  expectStopped(await sim.restore({ replace: true }), ["only-copy", "c1:/var/lib/longhorn"]);
});

test("beside a storage driver that nothing checks, each run reboots one worker", async () => {
  const sim = await smallCluster({ workers: 2 });
  sim.cluster.addons.driver = "new.example.com";
  sim.wipe("c1");
  sim.wait(120);
  const first = await sim.restore();
  expectFailed(first, ["restore-unfinished", "[unchecked-storage]"]);
  expect(disruptionsOf(first)).toEqual(["reboot w1"]);
  expect(disruptionsOf(await expectSuccess(sim, sim.restore()))).toEqual(["reboot w2"]);
});
