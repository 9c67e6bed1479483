/** Replaces control plane nodes that have failed permanently. */
import { expect, test } from "vitest";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";

test("a lost quorum is restored, and a lost node is replaced", async () => {
  const [c1, c2, c3, c4] = nodes("lost", "10.123.0", { controlPlane: 4 });
  const settings = { endpoint: "https://10.123.0.8:6443", nodes: [c1, c2, c3] };
  const lab = await Lab.start("lost-node", settings, { files: virtualIpPatch("10.123.0.8") });
  await step("brings up the cluster", () => lab.upWithoutCheck());
  await lab.writeCredentials();

  await step(
    "after two disks are lost, the printed steps restore the survivor's data",
    async () => {
      await lab.configure({ nodeTimeout: 180 });
      await lab.kubectl("create", "configmap", "newer-than-any-snapshot");
      for (const name of ["lost-c1", "lost-c2"]) await lab.power(name, "wipe");
      const advice = /\[etcd-quorum\].*phoebe\s+backup.*lost-c3.*phoebe\s+restore/s;
      const status = async () => (await lab.spawn("phoebe", ["status"])).all;
      await expect.poll(status, { timeout: 180_000, interval: 1000 }).toMatch(advice);
      expect(await lab.expectUpFails(180)).toMatch(advice);

      // An etcd that starts without quorum gives no snapshot, so its database has to be copied.
      await lab.power("lost-c3", "off");
      await lab.power("lost-c3", "on");
      await expect.poll(status, { timeout: 300_000, interval: 5000 }).toMatch(advice);
      const file = (await lab.run("phoebe", "backup")).trim();
      await lab.run("phoebe", "restore", file, "--yes");
      await lab.run("pulumi", "up", "--refresh", "--run-program", "--yes");
      await lab.expectHealthy();
      expect(await lab.kubectl("get", "configmaps")).toContain("newer-than-any-snapshot");
    },
  );

  await step("the lost node is removed", async () => {
    await lab.power("lost-c2", "off");
    // The node has to stay silent for a tenth of the timeout.
    await lab.configure({ nodes: [c1, c3, c4], nodeTimeout: 180 });
    // Requests fail while the virtual IP moves to another node.
    await expect
      .poll(() => lab.nodeStatuses().catch(() => ({})), { timeout: 180_000, interval: 1000 })
      .toMatchObject({ "lost-c2": "NotReady" });
    await lab.run("phoebe", "remove-node", "--yes", "lost-c2", "--lost");
  });

  await step("the replacement joins", async () => {
    await lab.up();
    expect(await lab.nodeStatuses()).toEqual({
      "lost-c1": "Ready",
      "lost-c3": "Ready",
      "lost-c4": "Ready",
    });
    await lab.expectHealthy();
  });
});
