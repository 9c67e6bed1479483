/** Tests what the repair of a broken or unverified node may do in an unfinished rollout. */

import { expect, test } from "vitest";
import { expectFailed, smallCluster } from "../support/helpers.ts";

test.each(["auditTypo", "crashApiServer"] as const)(
  "the repair of a member without etcd (%s) is not left to a downgrade of Kubernetes",
  async (patch) => {
    const sim = await smallCluster({ controlPlane: 3 });
    sim.inject("drainBlocked", "w1");
    expect((await sim.reboot("c1", "w1")).outcome).toBe("failed");
    sim.machine("c2").etcdDownCause = "clock";
    sim.inject("etcdDown", "c2");
    sim.wait(120);
    sim.stack.patch(patch, "c2");
    sim.stack.patch("needsReboot", "c2");
    sim.stack.kubernetesVersion = "v1.35.0";
    const run = await sim.up({ allow: ["downgrade/v1.35.1"] });
    expect([run.outcome, run.steps.at(-1)]).toEqual(["failed", "repair"]);
  },
);

test("a node that has lost its replica goes back although the volume lacks another", async () => {
  const sim = await smallCluster({ storage: "longhorn" });
  sim.inject("losesDiskOnReboot", "w1");
  sim.stack.talosVersion = "v1.14.2";
  expectFailed(await sim.up(), ["verification-failed"]);
  sim.inject("storageError");
  sim.wait(60);
  sim.stack.talosVersion = "v1.14.1";
  expect((await sim.up({ allow: ["downgrade/v1.14.2"] })).changes).toContain("upgrade w1");
});
