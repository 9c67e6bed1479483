/**
 * Reboots and what can go wrong during them, canaries (nodes that get a new Talos version first),
 * paused nodes and `phoebe reset`.
 */
import { globSync } from "node:fs";
import { expect, test } from "vitest";
import { oneLine, overlappingDowntimes } from "./assertions.ts";
import { workload } from "./fixtures.ts";
import { Lab, nodes, step } from "./lab.ts";
import { waitForOutput } from "./processes.ts";
import { haltAtDyingKubelet } from "./scenarios/late-failure.ts";

/** Long enough for a healthy node to return on a busy computer. */
const nodeTimeoutSeconds = 45;

// The faults are on workers, which reboot at a fraction of a control plane node's CPU cost.
const declared = nodes("boot", "10.114.0", { controlPlane: 1, workers: 4 });
const [c1, w1, w2, w3, w4] = declared;
const [older, newer] = ["v1.14.1", "v1.14.2"];

test("a cluster is rebooted, upgraded in stages despite faults, reset and recreated", async () => {
  const lab = await Lab.start("reboot", { endpoint: "https://10.114.0.11:6443", nodes: declared });
  const versions = async () => (await lab.machines()).map(({ talosVersion }) => talosVersion);
  const backups = (pattern: string) => globSync(`backups/${pattern}`, { cwd: lab.folder });
  const expectReady = async () =>
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(5).fill("Ready"));
  await step("brings up the cluster", () => lab.upWithoutCheck());
  await lab.writeCredentials();

  await step("phoebe reboot reboots one node at a time", async () => {
    await lab.run("phoebe", "reboot");
    const machines = await lab.machines();
    expect(machines.map(({ outages }) => outages.length)).toEqual([1, 1, 1, 1, 1]);
    expect(overlappingDowntimes(machines)).toEqual([]);
    await expectReady();
  });

  await step("a health check holds a reboot back until it passes", async () => {
    const check = { apiVersion: "v1", kind: "ConfigMap", namespace: "default", name: "backup" };
    await lab.configure({ healthChecks: [{ ...check, expr: "object.data.state == 'done'" }] });
    const metadata = { namespace: "default", name: "backup" };
    const setState = (state: string) =>
      lab.apply({ apiVersion: "v1", kind: "ConfigMap", metadata, data: { state } });
    await setState("running");
    const reboot = lab.spawn("phoebe", ["reboot", "boot-w4"]);
    await waitForOutput(reboot, /healthChecks\[0\] \(ConfigMap\): false for default\/backup/);
    expect((await lab.nodeStatuses())["boot-w4"]).toBe("Ready");
    await setState("done");
    const { exitCode, all } = await reboot;
    expect(exitCode, all).toBe(0);
    await lab.configure({ healthChecks: [] });
  });

  await step("a canary worker is upgraded alone, after a snapshot", async () => {
    await lab.configure({ nodes: [c1, w1, w2, w3, { ...w4, talosVersion: newer }] });
    await lab.upWithoutCheck();
    expect(await versions()).toEqual([older, older, older, older, newer]);
    expect(backups(`*before-talos-${newer}.db`)).toHaveLength(1);
  });

  await step("that upgrade is reverted, but only if the running version is named", async () => {
    await lab.configure({ nodes: declared });
    expect(await lab.expectUpFails()).toContain(`PHOEBE_ALLOW=downgrade/${newer} pulumi up`);
    const { text } = await lab.up({ PHOEBE_ALLOW: `downgrade/${newer}` });
    expect(text).toContain(`allows the downgrade of Talos from ${newer} to ${older}`);
    expect(await versions()).toEqual(Array(5).fill(older));
    await expectReady();
  });

  await haltAtDyingKubelet(lab, declared, newer);

  await step("all are upgraded, except paused workers, of which one is switched off", async () => {
    const paused = [w1, w2, w3].map((node) => ({ ...node, paused: true }));
    await lab.configure({ talosVersion: newer, nodes: [c1, ...paused, w4] });
    await lab.power("boot-w3", "off");
    await lab.upWithoutCheck();
    expect((await lab.machines()).map(({ upgrades }) => upgrades)).toEqual([1, 2, 0, 0, 3]);
    expect((await lab.spawn("phoebe", ["status"])).all).toMatch(
      /boot-w3 +paused; pending: Talos 1.14.1 → 1.14.2/,
    );
  });

  await lab.power("boot-w3", "on");
  await lab.configure({ nodes: declared });
  await upgradeWorkersDespiteFaults(lab);
  expect(await versions(), "the paused workers catch up").toEqual(Array(5).fill(newer));

  await step("without a terminal, phoebe reset needs --yes", async () => {
    const { exitCode, all } = await lab.spawn("phoebe", ["reset"]);
    expect(exitCode).toBe(1);
    expect(all).toMatch(/Cluster reboot.*boot-w3.*erases \/dev\/sda.*--yes/s);
    await lab.kubectl("create", "configmap", "old");
  });

  await step("phoebe reset wipes all nodes, and keeps the snapshots", async () => {
    await lab.run("phoebe", "reset", "--yes");
    expect((await lab.machines()).map(({ stage }) => stage)).toEqual(Array(5).fill("maintenance"));
    // One snapshot each from the bring-up, the upgrade and the reset.
    expect(backups("reboot-reset-*/*.db")).toHaveLength(3);
  });

  await step("pulumi up creates an empty cluster from the same files", async () => {
    await lab.upWithoutCheck();
    await expectReady();
    expect(await lab.kubectl("get", "configmaps", "--output=name")).not.toContain("old");
  });
});

/** Upgrades boot-w1 to boot-w3. Each fault stops the rollout. */
async function upgradeWorkersDespiteFaults(lab: Lab): Promise<void> {
  await lab.apply(workload("DaemonSet", "driver", { tolerations: [{ operator: "Exists" }] }));
  await lab.kubectl(
    "rollout",
    "status",
    "daemonset/driver",
    "--namespace=default",
    "--timeout=60s",
  );

  const upgraded = async () =>
    (await lab.machines())
      .filter(({ name, talosVersion }) => /w[1-3]/.test(name) && talosVersion === newer)
      .map(({ name }) => name);
  for (const [fault, message] of [
    ["lose-disk", /boot-w1 .* since it rebooted it lacks the disk \/dev\/\w+ \(Simulated/],
    ["driver-fails", /halted.*DaemonSet default\/driver lacks 1 of 5 pods \(\S+ on boot-w1/s],
  ] as const) {
    await step(`the fault ${fault} stops the rollout after the reboot`, async () => {
      await lab.fault("boot-w1", fault);
      // A fault takes effect at boot. Only the first run reboots the node, to upgrade it.
      if ((await upgraded()).length > 0) {
        await lab.power("boot-w1", "off");
        await lab.power("boot-w1", "on");
      }
      expect(oneLine(await lab.expectUpFails(nodeTimeoutSeconds))).toMatch(message);
      expect(await upgraded(), "no further node was touched").toEqual(["boot-w1"]);
      // A node stays cordoned for a fault of its own, but not for a workload's.
      const { all: status } = await lab.spawn("phoebe", ["status"]);
      expect(status.includes("boot-w1: an unfinished run cordoned it"), status).toBe(
        fault === "lose-disk",
      );
      await lab.fault("boot-w1", "clear");
    });
  }
  await lab.power("boot-w1", "off");
  await lab.power("boot-w1", "on");

  await step("a failed installer is reported, and the node is uncordoned", async () => {
    await lab.fault("boot-w2", "installer-fails");
    expect(oneLine(await lab.expectUpFails(nodeTimeoutSeconds))).toMatch(
      /boot-w2 .* did not install .*no space left on device/,
    );
    expect(await lab.nodeStatuses()).toMatchObject({ "boot-w1": "Ready", "boot-w2": "Ready" });
  });

  await step("a half-finished upgrade is previewed as the nodes that remain", async () => {
    const pending = (await lab.preview()).match(/boot-\w\d(?= +Talos 1\.14\.1 → 1\.14\.2)/g);
    expect(new Set(pending)).toEqual(new Set(["boot-w2", "boot-w3"]));
  });

  await step("a failed shutdown reverts the installation", async () => {
    await lab.fault("boot-w2", "busy-volume");
    expect(oneLine(await lab.expectUpFails(nodeTimeoutSeconds))).toMatch(
      /boot-w2 .* came back with its previous system.*Talos reverted the installation/,
    );
    expect(await upgraded()).toEqual(["boot-w1"]);
  });

  await step("a hang in the firmware stops the run", async () => {
    await lab.fault("boot-w2", "cold-boot-fails");
    // phoebe allows the firmware three times the node timeout.
    expect(oneLine(await lab.expectUpFails(20))).toMatch(
      /boot-w2 .* to come back.*set reboot: kexec in its entry/,
    );
    await lab.fault("boot-w2", "clear");
  });

  await step("kexec avoids that hang", async () => {
    await lab.fault("boot-w3", "cold-boot-fails");
    await lab.kubectl("cordon", "boot-w3");
    await lab.configure({ nodes: [c1, w1, w2, { ...w3, reboot: "kexec" }, w4] });
    await lab.up();
    expect(await upgraded()).toHaveLength(3);
    expect(await lab.nodeStatuses(), "a manual cordon is kept").toMatchObject({
      "boot-w2": "Ready",
      "boot-w3": "Ready, cordoned",
    });
    await lab.fault("boot-w3", "clear");
  });
}
