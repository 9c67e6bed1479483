/**
 * Adding and removing nodes. Only `phoebe remove-node` wipes one, never a Pulumi deletion. The
 * machines have been in other clusters: the lab fault `used@<version>` puts that version of Talos
 * on a machine's disk, without a config.
 */

import { cpSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { exitCodes } from "../../cli/exit-codes.ts";
import { oneLine } from "./assertions.ts";
import { Lab, type LabNode, nodes, step, virtualIpPatch } from "./lab.ts";

const [c1, c2, c3, c4, w1] = nodes("node", "10.110.0", { controlPlane: 4, workers: 1 });
const ready = (...names: string[]) => Object.fromEntries(names.map((name) => [name, "Ready"]));
const removeNode = (lab: Lab, ...args: string[]) =>
  lab.spawn("phoebe", ["remove-node", "--yes", ...args]);

test("used machines become nodes, which are removed and replaced", async () => {
  const settings = {
    endpoint: "https://10.110.0.8:6443",
    nodes: [c1, c2, c3, w1],
    // The default would change when the only worker is removed.
    allowSchedulingOnControlPlanes: true,
    nodeTimeout: 180,
  };
  const lab = await Lab.start("nodes", settings, { files: virtualIpPatch("10.110.0.8") });

  await step("machines with an old Talos version or schematic form a cluster", async () => {
    for (const name of ["node-c1", "node-w1"]) await lab.fault(name, "used@v1.14.0");
    for (const name of ["node-c2", "node-c3"]) await lab.fault(name, "used@v1.13.3");
    await lab.upWithoutCheck();
    await lab.writeCredentials();
    await lab.expectHealthy();
  });

  await step("replacing every Pulumi resource changes no node", async () => {
    const before = await lab.machines();
    const urns = (await lab.run("pulumi", "stack", "--show-urns")).match(/urn:\S+/g) ?? [];
    expect(urns.length).toBeGreaterThan(15);
    await lab.run("pulumi", "state", "unprotect", "--all", "--yes");
    // Components cannot be replaced, and Pulumi refuses to replace a deployed release.
    const skipped = /pulumi:pulumi:Stack|phoebe:index:\w+::|:Release::/;
    const replaceable = urns.filter((urn) => !skipped.test(urn));
    await lab.run("pulumi", "state", "taint", ...replaceable, "--yes");
    expect((await lab.up()).changes.replaced).toBe(replaceable.length);
    expect(await lab.machines()).toEqual(before);
    expect(Object.values(await lab.nodeStatuses())).toEqual(Array(4).fill("Ready"));
  });

  await step("a node that is no longer declared keeps running", async () => {
    await lab.configure({ nodes: [c1, c2, c3] });
    await lab.upWithoutCheck();
    expect(await lab.nodeStatuses()).toMatchObject(ready("node-w1"));
    const status = await lab.spawn("phoebe", ["status"]);
    expect([status.exitCode, status.all]).toEqual([
      exitCodes.different,
      expect.stringContaining("node-w1 is in the cluster and not declared"),
    ]);
  });

  await step("remove-node --reset wipes it, but not a declared node", async () => {
    expect((await removeNode(lab, "node-c2", "--reset")).all).toContain("node-c2 is declared");
    expect((await removeNode(lab, "node-w1", "--lost")).all).toContain("is not lost");
    const photos = join(lab.folder, "machines/node-w1/ephemeral/mnt/my photos");
    mkdirSync(photos);
    writeFileSync(join(photos, "1.jpg"), Buffer.alloc(5e6));
    const name = "node-w1:/var/mnt/my photos";
    const dryRun = await removeNode(lab, "node-w1", "--reset", "--dry-run");
    expect(dryRun.all).toMatch(/^Cluster.*\(EPHEMERAL\)\n.*lost:\n {2}\S+ photos \(5 MB\)$/s);
    expect((await removeNode(lab, "node-w1", "--reset")).all).toContain(`--erase-data '${name}'`);

    const { exitCode, all } = await removeNode(lab, "node-w1", "--reset", "--erase-data", name);
    expect(exitCode, all).toBe(0);
    expect(await lab.nodeStatuses()).toEqual(ready("node-c1", "node-c2", "node-c3"));
    expect(await lab.machine("node-w1")).toMatchObject({ stage: "maintenance" });
  });

  await step("another cluster's data is refused until its partition is wiped", async () => {
    cpSync(await createDiskWithData(c4 as LabNode), join(lab.folder, "machines/node-c4"), {
      recursive: true,
    });
    await lab.configure({ nodes: [c1, c2, c3, c4] });
    await runSuggestedFix(lab, /talosctl (-n \S+ wipe disk .*? --drop-partition)/);
  });

  await step("no control plane node is installed while an etcd member is down", async () => {
    await lab.power("node-c3", "off");
    expect(await lab.expectUpFails(10)).toMatch(/node-c3/);
    expect(await lab.machine("node-c4")).toMatchObject({ configured: false });
    await lab.configure({ nodes: [c1, c2, c4] });
    expect(oneLine(await lab.expectUpFails(10))).toMatch(
      /members that are not declared here.*: node-c3.*phoebe remove-node node-c3/s,
    );
    expect(await lab.machine("node-c4")).toMatchObject({ configured: false });
  });

  await step("remove-node --lost lets the replacement join", async () => {
    const { exitCode, all } = await removeNode(lab, "node-c3", "--lost");
    expect(exitCode, all).toBe(0);
    await lab.up();
    expect(await lab.nodeStatuses()).toEqual(ready("node-c1", "node-c2", "node-c4"));
  });

  await step("the replacement was upgraded from its older patch version", async () => {
    expect(await lab.machine("node-c4")).toMatchObject({ talosVersion: "v1.14.1" });
    await lab.expectHealthy();
  });
});

/**
 * Installs a node in another cluster, and then erases its config but not its data.
 *
 * @returns The machine's folder.
 */
async function createDiskWithData(node: LabNode): Promise<string> {
  const lab = await Lab.start("other-cluster", {
    endpoint: `https://${node.address}:6443`,
    nodes: [node],
    talosVersion: "v1.14.0",
    apps: [],
  });
  await lab.upWithoutCheck();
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
