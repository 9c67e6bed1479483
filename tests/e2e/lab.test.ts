/**
 * A lab leaves no processes behind, however it ends, and can be started again, also from a
 * snapshot. Its Pulumi plugins behave as phoebe expects.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { Lab, nodes, root, step } from "./lab.ts";
import { findLabProcesses } from "./processes.ts";
import { exercisePlugins } from "./scenarios/plugins.ts";
import { restoreInClone, rewind, takeSnapshot } from "./scenarios/snapshot.ts";

const expectNoProcesses = (lab: Lab) =>
  expect.poll(() => findLabProcesses(lab), { timeout: 10_000 }).toEqual([]);

test("a lab leaves no processes, and its cluster survives a kill and a restore", async () => {
  const settings = {
    endpoint: "https://10.155.0.11:6443",
    nodes: nodes("life", "10.155.0", { controlPlane: 1, workers: 1 }),
  };
  const lab = await Lab.start("life", { ...settings, nodes: settings.nodes.slice(0, 1) });

  await step("killing the lab's command stops Pulumi", async () => {
    const args = ["lab/main.ts", "--dir", lab.folder, "--stack", "lab"];
    const run = execa("node", args, {
      cwd: root,
      env: { LAB_OWNER: String(process.pid) },
      reject: false,
      all: true,
    });
    await expect
      .poll(() => findLabProcesses(lab, "lib/steps/"), { timeout: 60_000 })
      .not.toEqual([]);
    run.kill("SIGKILL");
    await run;
    await expect
      .poll(() => [...findLabProcesses(lab, "pulumi"), ...findLabProcesses(lab, "lib/steps/")], {
        timeout: 10_000,
      })
      .toEqual([]);
    await lab.run("pulumi", "cancel", "--yes");
  });

  await step("the next run brings up the cluster", () => lab.upWithoutCheck());
  await lab.writeCredentials();
  await exercisePlugins(lab);

  await step("killing the simulator stops etcd and Kubernetes", async () => {
    expect(findLabProcesses(lab, "kube-apiserver")).toHaveLength(1);
    for (const { pid } of findLabProcesses(lab, "bin/machines")) process.kill(pid, "SIGKILL");
    await expectNoProcesses(lab);
  });

  await step("a restarted lab has the same cluster", async () => {
    await lab.command("start");
    expect((await lab.upWithoutCheck()).changes).toEqual({ unchanged: expect.any(Number) });
    await expect
      .poll(async () => (await lab.machine("life-c1")).stage, { timeout: 60_000 })
      .toBe("running");
  });

  await step("a worker joins it", async () => {
    await lab.configure(settings);
    await lab.up();
  });
  const snapshot = await takeSnapshot(lab);
  await rewind(lab, snapshot);

  await step("a stopped lab keeps its disks", async () => {
    await lab.stop();
    await expectNoProcesses(lab);
    expect(readdirSync(join(lab.folder, "machines"))).toEqual(["life-c1", "life-w1"]);
  });

  await restoreInClone(lab, settings, snapshot);
});
