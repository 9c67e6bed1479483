/** Reboots, and what can go wrong during them. */
import { expect, test } from "vitest";
import { workload } from "./fixtures.ts";
import { Lab, type LabNode, nodes, step } from "./lab.ts";

/** Long enough for a healthy node to return on a busy computer. */
const nodeTimeoutSeconds = 45;

test("a failed reboot stops the rollout", async () => {
  const [controlPlane, ...workers] = nodes("boot", "10.114.0", { controlPlane: 1, workers: 4 });
  // The faults are on workers, which reboot at a fraction of a control plane node's CPU cost.
  const declared = [{ ...(controlPlane as LabNode), talosVersion: "v1.14.2" }, ...workers];
  const lab = await Lab.start("reboot", { endpoint: "https://10.114.0.11:6443", nodes: declared });
  await step("brings up the cluster", () => lab.up());
  await lab.writeCredentials();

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
      .filter(({ name, talosVersion }) => name !== "boot-c1" && talosVersion === "v1.14.2")
      .map(({ name }) => name);
  await lab.configure({ talosVersion: "v1.14.2" });
  for (const [fault, message] of [
    ["lose-disk", /boot-w1 .* since it rebooted it lacks the disk \/dev\/\w+ \(Simulated/],
    ["driver-fails", /boot-w1 .* since it rebooted it lacks a ready pod of default\/driver/],
  ] as const) {
    await step(`the fault ${fault} fails the checks after the reboot`, async () => {
      await lab.fault("boot-w1", fault);
      // A fault takes effect at boot. Only the first run reboots the node, to upgrade it.
      if ((await upgraded()).length > 0) {
        await lab.power("boot-w1", "off");
        await lab.power("boot-w1", "on");
      }
      expect(await lab.expectUpFails(nodeTimeoutSeconds)).toMatch(message);
      expect(await upgraded(), "no further node was touched").toEqual(["boot-w1"]);
      expect((await lab.spawn("phoebe", ["status"])).all).toContain(
        "boot-w1: an unfinished run cordoned it",
      );
      await lab.fault("boot-w1", "clear");
    });
  }
  await lab.power("boot-w1", "off");
  await lab.power("boot-w1", "on");

  await step("a failed installer is reported, and the node is uncordoned", async () => {
    await lab.fault("boot-w2", "installer-fails");
    expect(await lab.expectUpFails(nodeTimeoutSeconds)).toMatch(
      /boot-w2 .* did not install .*no space left on device/,
    );
    expect(await lab.nodeStatuses()).toMatchObject({ "boot-w1": "Ready", "boot-w2": "Ready" });
  });

  await step("a half-finished upgrade is previewed as the nodes that remain", async () => {
    const pending = (await lab.preview()).match(/boot-\w\d(?= +Talos 1\.14\.1 → 1\.14\.2)/g);
    expect(new Set(pending)).toEqual(new Set(["boot-w2", "boot-w3", "boot-w4"]));
  });

  await step("a failed shutdown reverts the installation", async () => {
    await lab.fault("boot-w2", "busy-volume");
    expect(await lab.expectUpFails(nodeTimeoutSeconds)).toMatch(
      /boot-w2 .* came back with its previous system.*Talos reverted the installation/,
    );
    expect(await upgraded()).toEqual(["boot-w1"]);
  });

  await step("a hang in the firmware stops the run, and kexec avoids it", async () => {
    await lab.fault("boot-w3", "cold-boot-fails");
    // phoebe allows the firmware three times the node timeout.
    expect(await lab.expectUpFails(20)).toMatch(
      /boot-w3 .* to come back.*set reboot: kexec in its entry/,
    );
    await lab.fault("boot-w3", "clear");
    await lab.fault("boot-w4", "cold-boot-fails");
    const kexec = (node: LabNode) =>
      node.hostname === "boot-w4" ? { ...node, reboot: "kexec" } : node;
    await lab.kubectl("cordon", "boot-w4");
    await lab.configure({ nodes: declared.map(kexec) });
    await lab.up();
    expect(await upgraded()).toHaveLength(4);
    expect(await lab.nodeStatuses(), "a manual cordon is kept").toMatchObject({
      "boot-w3": "Ready",
      "boot-w4": "Ready, cordoned",
    });
  });
});
