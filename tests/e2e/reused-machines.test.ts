/**
 * Machines that belonged to another cluster become nodes of this one. The lab fault
 * `used@<version>` gives a machine that version of Talos on its disk, without a config.
 */
import { cpSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";

const [c1, c2, c3, c4, c5, c6, w1] = nodes("used", "10.113.0", { controlPlane: 6, workers: 1 });

test("machines with an old Talos version, schematic or data can be reused", async () => {
  const settings = {
    endpoint: "https://10.113.0.8:6443",
    nodes: [c1, c2, c3, w1],
    nodeTimeout: 100,
  };
  const lab = await Lab.start("used", settings, { files: virtualIpPatch("10.113.0.8") });
  const expectHealthy = async () => {
    const status = await lab.spawn("phoebe", ["status"]);
    expect(status.exitCode, status.all).toBe(0);
  };

  await step("four reset machines form a cluster", async () => {
    for (const name of ["used-c1", "used-w1"]) await lab.fault(name, "used@v1.14.0");
    for (const name of ["used-c2", "used-c3"]) await lab.fault(name, "used@v1.13.3");
    await lab.up();
    await lab.writeCredentials();
    await expectHealthy();
  });

  await step("a fifth machine joins", async () => {
    await lab.configure({ nodes: [c1, c2, c3, c4, w1] });
    await lab.fault("used-c4", "used@v1.14.0");
    await lab.up();
    await expectHealthy();
  });

  await step("an older minor version is refused until the disk is wiped", async () => {
    await lab.configure({ nodes: [c1, c2, c3, c4, c5, w1] });
    await lab.fault("used-c5", "used@v1.13.3");
    await runSuggestedFix(lab, /talosctl (-n \S+ wipe disk .*? --skip-volume-check)/);
    await lab.power("used-c5", "off");
    await lab.power("used-c5", "on");
    await lab.up();
    await expectHealthy();
  });

  await step("another cluster's data is refused until its partition is wiped", async () => {
    // The node of another cluster loses its config, but keeps its data.
    const otherSettings = {
      endpoint: "https://10.113.0.16:6443",
      nodes: [c6],
    };
    const otherLab = await Lab.start("used-other", otherSettings);
    await otherLab.up();
    await otherLab.writeCredentials();
    await otherLab.talosctl(
      "10.113.0.16",
      "reset",
      "--system-labels-to-wipe=STATE",
      "--reboot",
      "--graceful=false",
      "--wait=false",
    );
    await expect
      .poll(async () => (await otherLab.machine("used-c6")).stage, { timeout: 20_000 })
      .toBe("maintenance");
    await otherLab.stop();
    cpSync(join(otherLab.folder, "machines/used-c6"), join(lab.folder, "machines/used-c6"), {
      recursive: true,
    });
    await lab.configure({ nodes: [c1, c2, c3, c4, c5, c6, w1] });
    await runSuggestedFix(lab, /talosctl (-n \S+ wipe disk .*? --drop-partition)/);
    await lab.up();
    await expectHealthy();
  });
});

/** Expects `pulumi up` to fail, and runs the talosctl command that its error suggests. */
async function runSuggestedFix(lab: Lab, command: RegExp): Promise<void> {
  const output = await lab.expectUpFails();
  const [, args = expect.unreachable(output)] = command.exec(output) ?? [];
  await lab.run("talosctl", ...args.split(" "));
}
