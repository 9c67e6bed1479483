/** A rollout can be followed while it runs, and leaves a summary and a log however it ends. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { StackStatus } from "../../cli/status/read.ts";
import { Lab, nodes, root, step, toLoopback } from "./lab.ts";
import { waitForOutput } from "./processes.ts";
import { SimulatedStorage } from "./storage.ts";

/** Makes phoebe check storage every 5 s, and give up after 25 s without a rebuild. */
const env = { PHOEBE_STORAGE_TIMEOUT: "300" };

const readLog = (output: string) =>
  readFileSync(join(root, /Log: (\S+)/.exec(output)?.[1] ?? ""), "utf8");

test("a rollout is visible while it runs, after Ctrl-C and after a failure", async () => {
  const lab = await Lab.start("watch", {
    endpoint: "https://10.180.0.11:6443",
    nodes: nodes("watch", "10.180.0", { controlPlane: 1, workers: 2 }),
  });
  await step("a bring-up ends with a summary", async () => {
    expect((await lab.up()).text).toMatch(
      /Summary: 3 of 3 nodes done[\s\S]*watch-w2 +done .* installed/,
    );
  });
  await lab.writeCredentials();
  const storage = new SimulatedStorage(lab, toLoopback("10.180.0.11"), 1000);
  await storage.install("Longhorn");
  await lab.configure({ talosVersion: "v1.14.2" });
  storage.isRebuildPaused = true;

  await step("a failure is in the summary and in the log", async () => {
    const { all } = await lab.spawnUp({ PHOEBE_STORAGE_TIMEOUT: "6" });
    expect(all).toMatch(/watch-c1 +failed .*\s+watch-w1 +not started/);
    expect(readLog(all)).toMatch(/^\d{4}-\S+Z watch-c1: failed: .*storage is degraded/m);
  });

  const watcher = lab.spawn("phoebe", ["status", "--watch"]);
  onTestFinished(() => void watcher.kill());
  await waitForOutput(watcher, /0 of 3 nodes done/);
  const run = lab.spawnUp(env);

  await step("Pulumi and status --watch show what a node waits for", async () => {
    await Promise.all([
      waitForOutput(run, /TalosNode watch-c1 .*awaiting storage/),
      waitForOutput(watcher, /watch-c1 +v1.14.1 → v1.14.2 .* checking +\w+ +healthy storage/),
    ]);
    storage.isRebuildPaused = false;
  });

  await step("after Ctrl-C, the cordoned node is named and --watch shows stale data", async () => {
    await waitForOutput(run, /installing Talos v1.14.2 on watch-w1/);
    const isStale = waitForOutput(
      watcher,
      /1 of 3 nodes done, no report for[\s\S]*watch-w1 .* unknown/,
    );
    run.kill("SIGINT");
    const { all } = await run;
    expect(all).toContain("signal: killed");
    expect(all).toMatch(/Still cordoned: watch-w1\..*\s+To resume, run pulumi up again/);
    expect((await lab.nodeStatuses())["watch-w1"]).toContain("cordoned");
    await isStale;
    watcher.kill("SIGINT");
    expect((await watcher).exitCode).toBe(130);
  });

  await step("the next run finishes the rollout", async () => {
    const { text } = await lab.up({ PHOEBE_STORAGE_TIMEOUT: "120" });
    expect(text).toMatch(/watch-w2 +done .*Talos v1.14.1 → v1.14.2/);
    expect(text).not.toMatch(/Still cordoned|To resume/);
    const status: StackStatus = JSON.parse(await lab.run("phoebe", "status", "--json"));
    expect(status.rollout).toMatchObject({ command: "pulumi up", state: "finished" });
  });
});
