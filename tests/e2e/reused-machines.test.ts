/**
 * Machines that belonged to another cluster become nodes of this one. The lab fault
 * `used@<version>` gives a machine that version of Talos on its disk, without a config.
 */
import { cpSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, type LabNode, nodes, step, virtualIpPatch } from "./lab.ts";

test("reset machines with an old Talos version or schematic form a cluster", async () => {
  const settings = {
    endpoint: "https://10.113.0.8:6443",
    nodes: nodes("used", "10.113.0", { controlPlane: 3, workers: 1 }),
  };
  const lab = await Lab.start("used", settings, { files: virtualIpPatch("10.113.0.8") });
  for (const name of ["used-c1", "used-w1"]) await lab.fault(name, "used@v1.14.0");
  for (const name of ["used-c2", "used-c3"]) await lab.fault(name, "used@v1.13.3");

  await lab.up();

  await expectHealthy(lab);
});

test("a used machine joins a running control plane once it is safe", async () => {
  const [c1, c2, c3] = nodes("join", "10.115.0", { controlPlane: 3 });
  const lab = await Lab.start("join", { endpoint: "https://10.115.0.11:6443", nodes: [c1] });
  await step("brings up the first node", () => lab.up());

  await step("an older minor version is refused until the disk is wiped", async () => {
    await lab.configure({ nodes: [c1, c2] });
    await lab.fault("join-c2", "used@v1.13.3");
    await runSuggestedFix(lab, /talosctl (-n \S+ wipe disk .*? --skip-volume-check)/);
    await lab.power("join-c2", "off");
    await lab.power("join-c2", "on");
    await lab.up();
    await expectHealthy(lab);
  });

  await step("another cluster's data is refused until its partition is wiped", async () => {
    cpSync(await createDiskWithData(c3 as LabNode), join(lab.folder, "machines/join-c3"), {
      recursive: true,
    });
    await lab.configure({ nodes: [c1, c2, c3] });
    await runSuggestedFix(lab, /talosctl (-n \S+ wipe disk .*? --drop-partition)/);
  });

  await step("that machine joins, and is upgraded from its older patch version", async () => {
    await lab.up();
    expect(await lab.machine("join-c3")).toMatchObject({ talosVersion: "v1.14.1" });
    await expectHealthy(lab);
  });
});

async function expectHealthy(lab: Lab): Promise<void> {
  await lab.writeCredentials();
  const status = await lab.spawn("phoebe", ["status"]);
  expect(status.exitCode, status.all).toBe(0);
}

/**
 * Installs a node in another cluster, and then erases its config but not its data.
 *
 * @returns The machine's folder.
 */
async function createDiskWithData(node: LabNode): Promise<string> {
  const lab = await Lab.start("join-other", {
    endpoint: `https://${node.address}:6443`,
    nodes: [node],
    talosVersion: "v1.14.0",
  });
  await lab.up();
  await lab.writeCredentials();
  await lab.talosctl(
    node.address,
    "reset",
    "--system-labels-to-wipe=STATE",
    "--reboot",
    "--graceful=false",
    "--wait=false",
  );
  await expect
    .poll(async () => (await lab.machine(node.hostname)).stage, { timeout: 20_000 })
    .toBe("maintenance");
  await lab.stop();
  return join(lab.folder, "machines", node.hostname);
}

/** Expects `pulumi up` to fail, and runs the talosctl command that its error suggests. */
async function runSuggestedFix(lab: Lab, command: RegExp): Promise<void> {
  const output = await lab.expectUpFails();
  const [, args = expect.unreachable(output)] = command.exec(output) ?? [];
  await lab.run("talosctl", ...args.split(" "));
}
