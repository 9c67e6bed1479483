/** Whatever ends a lab's processes, nothing of them is left, and the lab starts again. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { Lab, nodes, root, step } from "./lab.ts";

/** The processes of a lab, by their IDs: it is named by their arguments or their environment. */
function processes(lab: Lab): Map<number, string> {
  const found = readdirSync("/proc").flatMap((pid): [number, string][] => {
    try {
      const [line, environment] = ["cmdline", "environ"].map((file) =>
        readFileSync(`/proc/${pid}/${file}`, "utf8").replaceAll("\0", " "),
      );
      return Number(pid) !== process.pid && `${line} ${environment}`.includes(lab.folder) && line
        ? [[Number(pid), line]]
        : [];
    } catch {
      return []; // it has ended
    }
  });
  return new Map(found);
}

const nothingIsLeft = (lab: Lab) =>
  expect.poll(() => [...processes(lab).values()], { timeout: 10_000 }).toEqual([]);

test("a lab that is killed", async () => {
  const lab = await Lab.start("life", {
    endpoint: "https://10.155.0.11:6443",
    nodes: nodes("life", "10.155.0", 1),
    allowSchedulingOnControlPlanes: true,
  });
  const named = (part: string) =>
    [...processes(lab)].filter(([, line]) => line.includes(part)).map(([pid]) => pid);

  await step("npm run lab, killed while Pulumi works", async () => {
    const args = ["cli/main.ts", "lab", "--dir", lab.folder, "--stack", "lab"];
    const run = execa("node", args, {
      cwd: root,
      env: { LAB_OWNER: String(process.pid) },
      reject: false,
      all: true,
    });
    await expect.poll(() => named("rollout/"), { timeout: 60_000 }).not.toEqual([]);
    run.kill("SIGKILL");
    await run;
    await expect
      .poll(() => [...named("pulumi"), ...named("rollout/")], { timeout: 10_000 })
      .toEqual([]);
    await lab.run("pulumi", "cancel", "--yes");
  });

  await step("the machines, killed", async () => {
    await lab.up();
    expect(named("kube-apiserver")).toHaveLength(1);
    for (const pid of named("bin/machines")) process.kill(pid, "SIGKILL");
    await nothingIsLeft(lab);
  });

  await step("started again, the cluster is there", async () => {
    await lab.command("start");
    expect((await lab.up()).changes).toEqual({ unchanged: expect.any(Number) });
    await expect
      .poll(async () => (await lab.machine("life-c1")).stage, { timeout: 60_000 })
      .toBe("running");
  });

  await step("stopped", async () => {
    await lab.stop();
    await nothingIsLeft(lab);
    expect(readdirSync(join(lab.folder, "machines"))).toEqual(["life-c1"]);
  });
});
