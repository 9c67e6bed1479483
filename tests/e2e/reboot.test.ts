/** Reboots, and what can go wrong during them. */
import { expect, test } from "vitest";
import { overlappingDowntimes } from "./assertions.ts";
import { workload } from "./fixtures.ts";
import { Lab, type LabNode, nodes, step, virtualIpPatch } from "./lab.ts";

/** On a busy computer, a rebooted control plane node took 45 s to become healthy. */
const nodeTimeoutSeconds = 60;

test("nodes reboot one at a time, and a failed reboot stops the rollout", async () => {
  const declared = nodes("boot", "10.114.0", { controlPlane: 3, workers: 1 });
  const lab = await Lab.start(
    "reboot",
    { endpoint: "https://10.114.0.8:6443", nodes: declared },
    { files: virtualIpPatch("10.114.0.8") },
  );
  await step("brings up the cluster", () => lab.up());
  await lab.writeCredentials();

  await step("concurrent reboots are serialized by the cluster-wide Lease", async () => {
    const results = await Promise.all(
      ["boot-c1", "boot-c2"].map((name) => lab.spawn("phoebe", ["reboot", name])),
    );
    const output = results.map(({ all }) => all).join("\n");
    expect(results, output).toMatchObject([{ exitCode: 0 }, { exitCode: 0 }]);
    expect(output).toMatch(/waiting for the lease: it is held by .*, working on boot-c\d/);
    expect(overlappingDowntimes(await lab.machines())).toEqual([]);
  });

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
      .filter(({ talosVersion }) => talosVersion === "v1.14.2")
      .map(({ name }) => name);
  await lab.configure({ talosVersion: "v1.14.2" });
  for (const [fault, message] of [
    ["lose-disk", /boot-c1 .* since it rebooted it lacks the disk \/dev\/\w+ \(Simulated/],
    ["driver-fails", /boot-c1 .* since it rebooted it lacks a ready pod of default\/driver/],
  ] as const) {
    await step(`the fault ${fault} fails the checks after the reboot`, async () => {
      await lab.fault("boot-c1", fault);
      // A fault takes effect at boot. Only the first run reboots the node, to upgrade it.
      if ((await upgraded()).length > 0) {
        await lab.power("boot-c1", "off");
        await lab.power("boot-c1", "on");
      }
      expect(await lab.expectUpFails(nodeTimeoutSeconds)).toMatch(message);
      expect(await upgraded(), "no further node was touched").toEqual(["boot-c1"]);
      expect((await lab.spawn("phoebe", ["status"])).all).toContain(
        "boot-c1: an unfinished run cordoned it",
      );
      await lab.fault("boot-c1", "clear");
    });
  }
  await lab.power("boot-c1", "off");
  await lab.power("boot-c1", "on");

  await step("a failed installer is reported, and the node is uncordoned", async () => {
    await lab.fault("boot-c2", "installer-fails");
    expect(await lab.expectUpFails(nodeTimeoutSeconds)).toMatch(
      /boot-c2 .* did not install .*no space left on device/,
    );
    expect(await lab.nodeStatuses()).toMatchObject({ "boot-c1": "Ready", "boot-c2": "Ready" });
  });

  await step("a half-finished upgrade is previewed as the nodes that remain", async () => {
    const pending = (await lab.preview()).match(/boot-\w\d(?= +Talos 1\.14\.1 → 1\.14\.2)/g);
    expect(new Set(pending)).toEqual(new Set(["boot-c2", "boot-c3", "boot-w1"]));
  });

  await step("a failed shutdown reverts the installation", async () => {
    await lab.fault("boot-c2", "busy-volume");
    expect(await lab.expectUpFails(nodeTimeoutSeconds)).toMatch(
      /boot-c2 .* came back with its previous system.*Talos reverted the installation/,
    );
    expect(await upgraded()).toEqual(["boot-c1"]);
  });

  await step("a hang in the firmware stops the run, and kexec avoids it", async () => {
    await lab.fault("boot-c3", "cold-boot-fails");
    expect(await lab.expectUpFails(nodeTimeoutSeconds)).toMatch(
      /boot-c3 .* to come back.*set reboot: kexec in its entry/,
    );
    await lab.fault("boot-c3", "clear");
    await lab.fault("boot-w1", "cold-boot-fails");
    const kexec = (node: LabNode) =>
      node.hostname === "boot-w1" ? { ...node, reboot: "kexec" } : node;
    await lab.kubectl("cordon", "boot-w1");
    await lab.configure({ nodes: declared.map(kexec) });
    await lab.up();
    expect(await upgraded()).toHaveLength(4);
    expect(await lab.nodeStatuses(), "a manual cordon is kept").toMatchObject({
      "boot-c3": "Ready",
      "boot-w1": "Ready, cordoned",
    });
  });
});
