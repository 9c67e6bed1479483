/** A fault on one node stops the run, and the next run resumes. */
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { overlappingDowntimes } from "./assertions.ts";
import { Lab, nodes, step, virtualIpPatch } from "./lab.ts";

test("reboots take turns, and an upgrade resumes after a failed pull and a lost disk", async () => {
  const settings = {
    endpoint: "https://10.127.0.8:6443",
    nodes: nodes("fault", "10.127.0", { controlPlane: 3 }),
  };
  const lab = await Lab.start("faults", settings, { files: virtualIpPatch("10.127.0.8") });
  await step("brings up the cluster", () => lab.up());
  await lab.writeCredentials();

  await step("concurrent reboots are serialized by the cluster-wide Lease", async () => {
    const results = await Promise.all(
      ["fault-c1", "fault-c2"].map((name) => lab.spawn("phoebe", ["reboot", name])),
    );
    const output = results.map(({ all }) => all).join("\n");
    expect(results, output).toMatchObject([{ exitCode: 0 }, { exitCode: 0 }]);
    expect(output).toMatch(/waiting for the lease: it is held by .*, working on fault-c\d/);
    expect(overlappingDowntimes(await lab.machines())).toEqual([]);
  });

  await lab.configure({ talosVersion: "v1.14.2" });

  const upgradeCounts = async () => (await lab.machines()).map(({ upgrades }) => upgrades);

  await step("a node that cannot pull the installer is not disrupted", async () => {
    await lab.fault("fault-c1", "refuse-pull");
    expect(await lab.expectUpFails()).toMatch(
      /fault-c1 .* was not touched, because it cannot pull/,
    );
    expect(await upgradeCounts()).toEqual([0, 0, 0]);
    await lab.fault("fault-c1", "clear");
  });

  await step("the next run takes a new snapshot, and stops at an empty disk", async () => {
    const backups = join(lab.folder, "backups");
    rmSync(backups, { recursive: true });
    await lab.fault("fault-c3", "wipe-on-boot");
    expect(await lab.expectUpFails(60)).toMatch(
      /fault-c3 .* came back in maintenance mode.*generation/,
    );
    expect(await upgradeCounts()).toEqual([1, 1, 1]);
    expect(readdirSync(backups).join()).toContain("before-talos-v1.14.2");
    await lab.fault("fault-c3", "clear");
  });

  await step("raising the node's generation setting reinstalls it", async () => {
    await lab.configure({
      nodes: settings.nodes.map((node) =>
        node.hostname === "fault-c3" ? { ...node, generation: 2 } : node,
      ),
    });
    await lab.up();
    await lab.expectNoChanges();
    const machines = await lab.machines();
    expect(machines.map(({ talosVersion }) => talosVersion)).toEqual(machines.map(() => "v1.14.2"));
    expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready", "Ready"]);
    expect(overlappingDowntimes(machines)).toEqual([]);
  });
});

test("an interrupted installation is detected, and the suggested command fixes it", async () => {
  const lab = await Lab.start("interrupted", {
    endpoint: "https://10.128.0.11:6443",
    nodes: nodes("half", "10.128.0", { controlPlane: 1 }),
  });
  await lab.fault("half-c1", "interrupt-install");
  const output = await lab.expectUpFails(40);
  expect(output).toMatch(/The installation of Talos on 127\.128\.0\.11 was interrupted/);
  const [, command = ""] = /talosctl (-n \S+ wipe disk .*? --skip-volume-check)/.exec(output) ?? [];
  await lab.fault("half-c1", "clear");
  await lab.run("talosctl", ...command.split(" "));
  await lab.power("half-c1", "off");
  await lab.power("half-c1", "on");
  await lab.configure({
    nodes: [{ ...nodes("half", "10.128.0", { controlPlane: 1 })[0], generation: 2 }],
  });
  await lab.up();
});

test("a wrong install disk is reported, and can be corrected", async () => {
  const [node] = nodes("wrong", "10.129.0", { controlPlane: 1 });
  const lab = await Lab.start("wrong-disk", {
    endpoint: "https://10.129.0.11:6443",
    talosContract: "v1.14",
    nodes: [{ ...node, installDisk: "/dev/sdz" }],
  });
  expect(await lab.expectUpFails(15)).toMatch(
    /wrong-c1 .*it cannot install Talos: no disk matched the selector/,
  );
  expect((await lab.machine("wrong-c1")).stage).toBe("booting");
  await lab.configure({ nodes: [node] });
  await lab.up();
});
