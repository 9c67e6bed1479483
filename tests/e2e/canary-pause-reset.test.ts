/**
 * Tests canaries (nodes that get a new Talos version first), paused nodes, `phoebe reboot` and
 * `phoebe reset`, on one cluster.
 */
import { globSync } from "node:fs";
import { expect, test } from "vitest";
import { overlappingDowntimes } from "./assertions.ts";
import { Lab, nodes, step } from "./lab.ts";

const [c1, w1, w2] = nodes("canary", "10.175.0", { controlPlane: 1, workers: 2 });
const [older, newer] = ["v1.14.1", "v1.14.2"];

test("a cluster is rebooted, upgraded in stages, reset and created again", async () => {
  const lab = await Lab.start("canary", {
    endpoint: "https://10.175.0.11:6443",
    nodes: [c1, w1, w2],
  });
  const versions = async () => (await lab.machines()).map(({ talosVersion }) => talosVersion);
  const backups = (pattern: string) => globSync(`backups/${pattern}`, { cwd: lab.folder });
  const expectReady = async () =>
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(3).fill("Ready"));
  await step("brings up the cluster", () => lab.up());
  await lab.writeCredentials();

  await step("phoebe reboot reboots one node at a time", async () => {
    await lab.run("phoebe", "reboot");
    const machines = await lab.machines();
    expect(machines.map(({ outages }) => outages.length)).toEqual([1, 1, 1]);
    expect(overlappingDowntimes(machines)).toEqual([]);
    await expectReady();
  });

  await step("a canary worker is upgraded alone, after a snapshot", async () => {
    await lab.configure({ nodes: [c1, { ...w1, talosVersion: newer }, w2] });
    await lab.up();
    expect(await versions()).toEqual([older, newer, older]);
    expect(backups(`*before-talos-${newer}.db`)).toHaveLength(1);
  });

  await step("the rest follow, except a paused worker that is switched off", async () => {
    await lab.configure({ talosVersion: newer, nodes: [c1, w1, { ...w2, paused: true }] });
    await lab.power("canary-w2", "off");
    await lab.up();
    expect((await lab.machines()).map(({ upgrades }) => upgrades)).toEqual([1, 1, 0]);
    expect((await lab.spawn("phoebe", ["status"])).all).toMatch(
      /canary-w2 +paused; pending: Talos 1.14.1 → 1.14.2/,
    );
  });

  await step("the paused worker catches up", async () => {
    await lab.power("canary-w2", "on");
    await lab.configure({ nodes: [c1, w1, w2] });
    await lab.up();
    expect(await versions()).toEqual([newer, newer, newer]);
  });

  await step("without a terminal, phoebe reset needs --yes", async () => {
    const { exitCode, all } = await lab.spawn("phoebe", ["reset"]);
    expect(exitCode).toBe(1);
    expect(all).toMatch(/Cluster canary.*canary-w2.*erases \/dev\/sda.*--yes/s);
    await lab.kubectl("create", "configmap", "old");
  });

  await step("phoebe reset wipes all nodes, and keeps the snapshots", async () => {
    await lab.run("phoebe", "reset", "--yes");
    expect((await lab.machines()).map(({ stage }) => stage)).toEqual(Array(3).fill("maintenance"));
    // One snapshot each from the bring-up, the upgrade and the reset.
    expect(backups("canary-reset-*/*.db")).toHaveLength(3);
  });

  await step("pulumi up creates an empty cluster from the same files", async () => {
    await lab.up();
    await expectReady();
    expect(await lab.kubectl("get", "configmaps", "--output=name")).not.toContain("old");
  });
});
