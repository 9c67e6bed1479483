/** A fault on one node stops the run there, and the next run finishes it. */
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Lab, nodes, overlappingDowntimes, step, virtualIpPatch } from "./lab.ts";

test("an upgrade meets one fault after the other", async () => {
  const set = { endpoint: "https://10.127.0.8:6443", nodes: nodes("fault", "10.127.0", 3, 1) };
  const lab = await Lab.start("faults", set, { files: virtualIpPatch("10.127.0.8") });
  await step("three control plane nodes and a worker", () => lab.up());
  await lab.writeCredentials();
  await lab.configure({ talosVersion: "v1.14.2" });

  /** Runs an up against a node with a fault, and mends it. Says which machines were upgraded. */
  const faulty = (
    what: string,
    name: string,
    kind: string,
    says: RegExp,
    upgraded: string[],
    seconds = 25,
  ) =>
    step(`${kind}: ${what}`, async () => {
      const before = new Map(
        (await lab.machines()).map((machine) => [machine.name, machine.upgrades]),
      );
      await lab.fault(name, kind);
      expect(await lab.expectUpFails(seconds)).toMatch(says);
      const after = await lab.machines();
      expect(
        after
          .filter((machine) => machine.upgrades !== before.get(machine.name))
          .map((machine) => machine.name),
      ).toEqual(upgraded);
      await lab.fault(name, "mend");
    });

  await faulty(
    "the node stays as it is",
    "fault-c1",
    "refuse-pull",
    /fault-c1 .* was not touched, because it cannot pull/,
    [],
  );
  await faulty(
    "nobody is upgraded while a member does not answer",
    "fault-c3",
    "drop",
    /fault-c3/,
    [],
    8,
  );
  // The first snapshot is lost, or hours old: each run that goes on takes its own.
  const backups = join(lab.folder, "backups");
  rmSync(backups, { recursive: true });
  await faulty(
    "it is back on its old version, and no other is tried",
    "fault-c1",
    "fallback",
    /came back with its previous system: Talos v1\.14\.1/,
    ["fault-c1"],
  );
  expect(readdirSync(backups)).toEqual([expect.stringContaining("before-talos-v1.14.2")]);
  await faulty("the next node waits for it", "fault-c2", "no-return", /fault-c2 .*to come back/, [
    "fault-c1",
    "fault-c2",
  ]);
  await faulty(
    "it lost its disk",
    "fault-c3",
    "empty",
    /fault-c3 .* came back in maintenance mode.*generation/,
    ["fault-c3"],
  );

  await step("the node without a disk joins again, and the worker follows", async () => {
    await lab.configure({
      nodes: set.nodes.map((node) =>
        node.hostname === "fault-c3" ? { ...node, generation: 2 } : node,
      ),
    });
    await lab.up();
    await lab.expectNoChanges();
    const machines = await lab.machines();
    expect(machines.map(({ talosVersion }) => talosVersion)).toEqual(machines.map(() => "v1.14.2"));
    expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready", "Ready", "Ready"]);
    expect(overlappingDowntimes(machines.filter(({ name }) => name.includes("-c")))).toEqual([]);
  });
});

test("a machine whose installation was interrupted is never taken for installed", async () => {
  const lab = await Lab.start("interrupted", {
    endpoint: "https://10.128.0.11:6443",
    nodes: nodes("half", "10.128.0", 1),
    allowSchedulingOnControlPlanes: true,
  });
  await lab.fault("half-c1", "interrupt-install");
  const said = await lab.expectUpFails(40);
  expect(said).toMatch(/The installation of Talos on 127\.128\.0\.11 was interrupted/);
  const [, command = ""] = /talosctl (-n \S+ wipe disk .*? --skip-volume-check)/.exec(said) ?? [];
  await lab.fault("half-c1", "mend");
  await lab.run("talosctl", ...command.split(" "));
  await lab.power("half-c1", "off");
  await lab.power("half-c1", "on");
  await lab.configure({ nodes: [{ ...nodes("half", "10.128.0", 1)[0], generation: 2 }] });
  await lab.up();
});

test("a machine that cannot install Talos says why, and takes the correction", async () => {
  const [node, worker] = nodes("wrong", "10.129.0", 1, 1);
  const wrong = {
    talosContract: "v1.14",
    nodes: [
      { ...node, installDisk: "/dev/sdz" },
      { ...worker, installDisk: "/dev/sdz" },
    ],
  };
  const lab = await Lab.start("wrong", { endpoint: "https://10.129.0.11:6443", ...wrong });
  lab.write(
    "patches/global/time.yaml",
    "apiVersion: v1alpha1\nkind: TimeSyncConfig\nntp: { servers: [time.example] }\n",
  );
  expect(await lab.expectUpFails(15)).toMatch(
    /wrong-c1 .*it cannot install Talos: no disk matched the selector/,
  );
  await lab.configure({ nodes: [node, { ...worker, installDisk: "/dev/sdz" }] });
  expect(await lab.expectUpFails(60)).toMatch(
    /wrong-w1 .*it cannot install Talos: no disk matched the selector/,
  );
  await lab.configure({ nodes: [node, worker] });
  await lab.up();
  await lab.expectNoChanges();
});
