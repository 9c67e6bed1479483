/**
 * A node is disrupted only while replicated storage is healthy. A rollout can be followed while it
 * waits, and leaves a summary and a log however it ends.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { StackStatus } from "../../cli/status/read.ts";
import { oneLine, overlappingDowntimes } from "./assertions.ts";
import { workload } from "./fixtures.ts";
import { Lab, nodes, root, step, toLoopback } from "./lab.ts";
import { killUpAt, waitForOutput } from "./processes.ts";
import { postgres, postgresCrd, SimulatedStorage } from "./storage.ts";

/** How long a rebuild takes after a node returns. REBUILD_SECONDS=120 is realistic. */
const rebuildMs = Number(process.env.REBUILD_SECONDS ?? 10) * 1000;
/**
 * The storage timeout, in seconds. phoebe waits only a twelfth of that timeout for storage
 * that is degraded and not rebuilding.
 */
const storageTimeout = (rebuildMs * 12) / 1000;

test("no node is disrupted while storage is degraded", { timeout: rebuildMs * 240 }, async () => {
  const declared = nodes("data", "10.116.0", { controlPlane: 1, workers: 3 });
  const versions = { talosVersion: "v1.14.0", talosContract: "v1.14" };
  const lab = await Lab.start("storage", {
    endpoint: "https://10.116.0.11:6443",
    nodes: declared,
    maxUnavailableWorkers: 2,
    storageTimeout,
    ...versions,
  });
  await step("a bring-up ends with a summary", async () => {
    expect((await lab.upWithoutCheck()).text).toMatch(
      /Summary: 4 of 4 nodes and 1 of 1 release done[\s\S]*data-w3 +done .* installed/,
    );
  });
  await lab.writeCredentials();
  const storage = new SimulatedStorage(lab, toLoopback("10.116.0.11"), rebuildMs);
  const countNodesOn = async (version: string) =>
    (await lab.machines()).filter(({ talosVersion }) => talosVersion === version).length;
  const expectUpBlocked = async () => {
    const { exitCode, all } = await lab.spawnUp();
    expect(exitCode, all).not.toBe(0);
    expect(Object.values(await lab.nodeStatuses()), "nothing is cordoned").toEqual(
      Array(4).fill("Ready"),
    );
    return all;
  };

  await lab.configure({ talosVersion: "v1.14.1" });
  const failure = await step("an API error does not count as healthy", async () => {
    await lab.applyCrds(postgresCrd({ fails: false }));
    await lab.apply(postgres("db", 3));
    await lab.applyCrds(postgresCrd({ fails: true }));
    const output = await expectUpBlocked();
    expect(oneLine(output)).toMatch(
      /data-c1 .* storage is degraded: .*\/clusters\S* answers \d+: .*corrupt object/,
    );
    await lab.applyCrds(postgresCrd({ fails: false }));
    return output;
  });

  await step("a failure is in the summary and in the log", async () => {
    expect(failure).toMatch(/data-c1 +not started .*\s+data-w1 +not started/);
    const log = readFileSync(join(root, /Log: (\S+)/.exec(failure)?.[1] ?? ""), "utf8");
    expect(log).toMatch(/^\d{4}-\S+Z data-c1: failed: .*storage is degraded/m);
  });

  await storage.install("Longhorn");

  // Upgrade one worker at a time, so that data-w2 and data-w3 are left for the last run.
  // The longer timeout gives the watcher time to see the lease.
  await lab.configure({ maxUnavailableWorkers: 1, storageTimeout: (rebuildMs * 90) / 1000 });
  await watchAndInterrupt(lab, storage);
  await lab.configure({ storageTimeout });

  await step("a run that is killed during a drain leaves a cordon", async () => {
    await blockDrain(lab, "data-w2");
    await killUpAt(lab, /draining data-w2/);
    expect(await lab.nodeStatuses()).toMatchObject({
      "data-w1": "Ready",
      "data-w2": "Ready, cordoned",
    });

    // Delete the killed run's Lease. upgrade.test.ts covers taking it over.
    await lab.kubectl("delete", "lease", "phoebe", "--namespace=kube-system");
  });

  const summary = await step(
    "the next run resumes, and parallel workers wait for each rebuild",
    async () => {
      await lab.configure({ maxUnavailableWorkers: 2 });
      const { text } = await lab.up({ PHOEBE_ALLOW: "pdb/default/slow" });
      expect(text).toMatch(
        /deleting default\/slow-\S+, because of the override pdb\/default\/slow/,
      );
      expect(text).toContain(
        "waiting for healthy storage: Longhorn: 1 volume is rebuilding, 2 GiB left",
      );
      expect(overlappingDowntimes(await lab.machines(), rebuildMs)).toEqual([]);
      expect(await countNodesOn("v1.14.1")).toBe(4);
      return text;
    },
  );

  await step("the summary and status show that the rollout has finished", async () => {
    expect(summary).toMatch(/data-w3 +done .*Talos v1.14.0 → v1.14.1/);
    expect(summary).not.toMatch(/Still cordoned|To resume/);
    const status: StackStatus = JSON.parse(await lab.expectHealthy("--json"));
    expect(status.lease).toBeUndefined();
  });

  storage.isRebuildPaused = true;
  await lab.configure({ nodes: declared.slice(0, 3), storageTimeout: 6 });
  const removeWorker = (env: Record<string, string> = {}) =>
    lab.spawn("phoebe", ["remove-node", "data-w3", "--reset", "--yes"], { env });

  for (const [system, problem] of [
    ["CloudNativePG", /not changed.*CloudNativePG: default\/db: 2 of 3 instances ready/],
    ["Ceph", /Ceph: Degraded data redundancy: \d+/],
  ] as const) {
    await step(`degraded ${system} blocks remove-node`, async () => {
      await storage.install(system);
      expect(oneLine((await removeWorker()).all)).toMatch(problem);
      expect(await lab.nodeStatuses()).toMatchObject({ "data-w3": "Ready" });
    });
  }

  await step("PHOEBE_ALLOW skips the storage check", async () => {
    const { exitCode, all } = await removeWorker({ PHOEBE_ALLOW: "skip/storage/data-w3" });
    expect(all).toContain("data-w3: skipping the storage check");
    expect(exitCode, all).toBe(0);
  });
});

/** Follows the upgrade of data-c1, and presses Ctrl-C during that of data-w1. */
async function watchAndInterrupt(lab: Lab, storage: SimulatedStorage): Promise<void> {
  const watcher = lab.spawn("phoebe", ["status", "--watch"]);
  onTestFinished(() => void watcher.kill());
  await waitForOutput(watcher, /data-c1 +v1.14.0 → v1.14.1/);
  const run = lab.spawnUp();

  await step(
    "Pulumi shows what a node waits for, and status --watch who holds the lease",
    async () => {
      // Storage that was stuck from the start would stop the run before it takes the lease.
      await waitForOutput(run, /installing Talos v1.14.1 on data-c1/);
      storage.isRebuildPaused = true;
      await Promise.all([
        waitForOutput(run, /TalosNode data-w1 .*awaits storage/),
        waitForOutput(watcher, /The lease .* is held by \S+, working on data-w1/),
      ]);
      storage.isRebuildPaused = false;
    },
  );

  await step("after Ctrl-C, the cordoned node is named", async () => {
    await waitForOutput(run, /installing Talos v1.14.1 on data-w1/);
    run.kill("SIGINT");
    const { all } = await run;
    expect(all, "the step's error has neither its command nor its log").toMatch(
      /signal: killed: running "phoebe step":\s*\n\s*\n/,
    );
    expect(all).toMatch(/^Outputs:\n {4}kubeconfig *: \[secret\]$/m);
    expect(all).toMatch(/Still cordoned: data-w1\..*\s+To resume, run pulumi up --stack lab again/);
    expect((await lab.nodeStatuses())["data-w1"]).toContain("cordoned");
    watcher.kill("SIGINT");
    expect((await watcher).exitCode).toBe(130);
  });
}

/**
 * Runs a pod on a node, with a PodDisruptionBudget named `slow` that forbids its eviction. The budget
 * has an owner, like an operator's, so that a run does not stop before the drain.
 */
async function blockDrain(lab: Lab, hostname: string): Promise<void> {
  const nodeSelector = { "kubernetes.io/hostname": hostname };
  const deployment = workload("Deployment", "slow", { nodeSelector });
  await lab.apply(deployment);
  const uid = await lab.kubectl(
    "get",
    "deployment/slow",
    "--namespace=default",
    "--output=jsonpath={.metadata.uid}",
  );
  const owner = { apiVersion: "apps/v1", kind: "Deployment", name: "slow", uid };
  await lab.apply({
    apiVersion: "policy/v1",
    kind: "PodDisruptionBudget",
    metadata: { ...deployment.metadata, ownerReferences: [owner] },
    spec: { minAvailable: 1, selector: deployment.spec.selector },
  });
  await lab.kubectl("rollout", "status", "deployment/slow", "--namespace=default", "--timeout=60s");
}
