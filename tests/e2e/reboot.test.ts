/** Reboots, what can go wrong during them, and `phoebe reset`. */
import { globSync } from "node:fs";
import { expect, test } from "vitest";
import { oneLine, overlappingDowntimes } from "./assertions.ts";
import { Lab, nodes, step } from "./lab.ts";
import { waitForOutput } from "./processes.ts";

/** Long enough for a healthy node to return on a busy computer. */
const nodeTimeoutSeconds = 45;

// The faults are on workers, which reboot at a fraction of a control plane node's CPU cost.
const declared = nodes("boot", "10.114.0", { controlPlane: 1, workers: 2 });
const [older, newer] = ["v1.14.1", "v1.14.2"];
const [c1, ...workers] = declared;
const [w1, w2] = workers.map((node) => ({ ...node, talosVersion: newer }));

test("a cluster is rebooted, upgraded despite faults, reset and recreated", async () => {
  const lab = await Lab.start("reboot", { endpoint: "https://10.114.0.11:6443", nodes: declared });
  const versions = async () => (await lab.machines()).map(({ talosVersion }) => talosVersion);
  const backups = (pattern: string) => globSync(`backups/${pattern}`, { cwd: lab.folder });
  const expectReady = async () =>
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(3).fill("Ready"));
  await step("brings up the cluster", () => lab.upWithoutCheck());
  await lab.writeCredentials();

  await step("phoebe reboot reboots one node at a time", async () => {
    await lab.run("phoebe", "reboot");
    const machines = await lab.machines();
    expect(machines.map(({ outages }) => outages.length)).toEqual([1, 1, 1]);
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
    const reboot = lab.spawn("phoebe", ["reboot", "boot-w2"]);
    await waitForOutput(reboot, /healthChecks\[0\] \(ConfigMap\): false for default\/backup/);
    expect((await lab.nodeStatuses())["boot-w2"]).toBe("Ready");
    await setState("done");
    const { exitCode, all } = await reboot;
    expect(exitCode, all).toBe(0);
    await lab.configure({ healthChecks: [] });
  });

  await upgradeWorkersDespiteFaults(lab);
  expect(await versions()).toEqual([older, newer, newer]);
  expect(backups(`*before-talos-${newer}.db`)).toHaveLength(1);

  await step("without a terminal, phoebe reset needs --yes", async () => {
    const { exitCode, all } = await lab.spawn("phoebe", ["reset"]);
    expect(exitCode).toBe(1);
    expect(all).toMatch(/Cluster reboot.*boot-w2.*erases \/dev\/sda.*--yes/s);
    await lab.kubectl("create", "configmap", "old");
  });

  await step("phoebe reset wipes all nodes, and keeps the snapshots", async () => {
    await lab.run("phoebe", "reset", "--yes");
    expect((await lab.machines()).map(({ stage }) => stage)).toEqual(Array(3).fill("maintenance"));
    // One snapshot each from the bring-up, the upgrade and the reset.
    expect(backups("reboot-reset-*/*.db")).toHaveLength(3);
  });

  await step("pulumi up creates an empty cluster from the same files", async () => {
    await lab.upWithoutCheck();
    await expectReady();
    expect(await lab.kubectl("get", "configmaps", "--output=name")).not.toContain("old");
  });
});

/** Upgrades only the workers. Each fault stops the rollout. */
async function upgradeWorkersDespiteFaults(lab: Lab): Promise<void> {
  await lab.configure({ nodes: [c1, w1, w2] });

  await step("a failed installer is reported, and the node is uncordoned", async () => {
    await lab.fault("boot-w1", "installer-fails");
    expect(oneLine(await lab.expectUpFails(nodeTimeoutSeconds))).toMatch(
      /boot-w1 .* did not install .*no space left on device/,
    );
    expect(await lab.nodeStatuses()).toMatchObject({ "boot-w1": "Ready" });
  });

  await step("a hang in the firmware stops the run", async () => {
    await lab.fault("boot-w1", "cold-boot-fails");
    // phoebe allows the firmware three times the node timeout.
    expect(oneLine(await lab.expectUpFails(20))).toMatch(
      /boot-w1 .* to come back.*set reboot: kexec in its entry/,
    );
    await lab.fault("boot-w1", "clear");
  });

  await step("kexec avoids that hang", async () => {
    await lab.fault("boot-w2", "cold-boot-fails");
    await lab.kubectl("cordon", "boot-w2");
    await lab.configure({ nodes: [c1, w1, { ...w2, reboot: "kexec" }] });
    await lab.up();
    expect(await lab.nodeStatuses(), "a manual cordon is kept").toMatchObject({
      "boot-w1": "Ready",
      "boot-w2": "Ready, cordoned",
    });
    await lab.fault("boot-w2", "clear");
  });
}
