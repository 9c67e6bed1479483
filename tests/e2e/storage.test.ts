/** A node is disrupted only while replicated storage is healthy. */
import { expect, test } from "vitest";
import { overlappingDowntimes } from "./assertions.ts";
import { workload } from "./fixtures.ts";
import { Lab, nodes, step, toLoopback } from "./lab.ts";
import { killUpAt } from "./processes.ts";
import { longhornObject, postgres, postgresCrd, SimulatedStorage } from "./storage.ts";

/** How long a rebuild takes after a node returns. REBUILD_SECONDS=120 is realistic. */
const rebuildMs = Number(process.env.REBUILD_SECONDS ?? 10) * 1000;
/**
 * Sets the storage timeout, in seconds. phoebe waits only a twelfth of that timeout for storage
 * that is degraded and not rebuilding.
 */
const env = { PHOEBE_STORAGE_TIMEOUT: String((rebuildMs * 12) / 1000) };

test("no node is disrupted while storage is degraded", { timeout: rebuildMs * 150 }, async () => {
  const declared = nodes("data", "10.116.0", { controlPlane: 1, workers: 2 });
  const versions = { talosVersion: "v1.14.0", talosContract: "v1.14" };
  const lab = await Lab.start("storage", {
    endpoint: "https://10.116.0.11:6443",
    nodes: declared,
    maxUnavailableWorkers: 2,
    ...versions,
  });
  await step("brings up the cluster", () => lab.up());
  await lab.writeCredentials();
  const storage = new SimulatedStorage(lab, toLoopback("10.116.0.11"), rebuildMs);
  const countNodesOn = async (version: string) =>
    (await lab.machines()).filter(({ talosVersion }) => talosVersion === version).length;
  const expectUpBlocked = async () => {
    const { exitCode, all } = await lab.spawnUp(env);
    expect(exitCode, all).not.toBe(0);
    expect(Object.values(await lab.nodeStatuses()), "nothing is cordoned").toEqual(
      Array(3).fill("Ready"),
    );
    return all;
  };

  await lab.configure({ talosVersion: "v1.14.1" });
  await step("an API error does not count as healthy", async () => {
    await storage.applyCrds(postgresCrd({ fails: false }));
    await lab.apply(postgres("db", 3));
    await storage.applyCrds(postgresCrd({ fails: true }));
    expect(await expectUpBlocked()).toMatch(
      /data-c1 .* storage is degraded: .*\/clusters\S* answers \d+: .*corrupt object/,
    );
    await storage.applyCrds(postgresCrd({ fails: false }));
  });

  await step("a stuck volume fails the run, and the suggested label excludes it", async () => {
    await storage.install("Longhorn");
    const conditions = [{ type: "Scheduled", status: "False", message: "insufficient storage" }];
    await lab.apply(
      longhornObject("Volume", "photos", { status: { robustness: "degraded", conditions } }),
    );
    const problem = "Longhorn: photos is degraded and not rebuilding: insufficient storage";
    const preview = await lab.preview();
    expect(preview).toContain(`Reboots wait for healthy storage. ${problem}`);
    const text = await expectUpBlocked();
    expect(text).toContain(problem);
    const [, command = ""] =
      /If that is intended: kubectl (label .*?)\. See/.exec(text.replace(/\s+/g, " ")) ?? [];
    await lab.kubectl(...command.split(" "));
  });

  await step("a run that is killed during a drain leaves a cordon", async () => {
    await blockDrain(lab, "data-w1");
    // Upgrade one worker at a time, so that data-w2 is left for the next run.
    await lab.configure({ maxUnavailableWorkers: 1 });
    await killUpAt(lab, /default\/slow allows no eviction from data-w1.*draining data-w1/s, env);
    expect(await lab.nodeStatuses()).toMatchObject({ "data-w1": "Ready, cordoned" });

    // Delete the killed run's Lease. upgrade.test.ts covers taking it over.
    await lab.kubectl("delete", "lease", "phoebe", "--namespace=kube-system");
    await lab.kubectl("delete", "poddisruptionbudget", "slow", "--namespace=default");
  });

  await step("the next run resumes, and parallel workers wait for each rebuild", async () => {
    await lab.configure({ maxUnavailableWorkers: 2 });
    expect((await lab.up(env)).text).toContain(
      "waiting for healthy storage: Longhorn: 1 volume is rebuilding, 2 GiB left",
    );
    expect(overlappingDowntimes(await lab.machines(), rebuildMs)).toEqual([]);
    expect(await countNodesOn("v1.14.1")).toBe(3);
  });

  storage.isRebuildPaused = true;
  await lab.configure({ nodes: declared.slice(0, 2) });
  const removeWorker = (env: Record<string, string>) =>
    lab.spawn("phoebe", ["remove-node", "data-w2", "--reset", "--yes"], { env });

  for (const [system, problem] of [
    ["CloudNativePG", /not touched.*CloudNativePG: default\/db: 2 of 3 instances ready/],
    ["Ceph", /Ceph: Degraded data redundancy: \d+/],
  ] as const) {
    await step(`degraded ${system} blocks remove-node`, async () => {
      await storage.install(system);
      expect((await removeWorker({ PHOEBE_STORAGE_TIMEOUT: "6" })).all).toMatch(problem);
      expect(await lab.nodeStatuses()).toMatchObject({ "data-w2": "Ready" });
    });
  }

  await step("PHOEBE_SKIP_GATES skips the storage check", async () => {
    const { exitCode, all } = await removeWorker({ PHOEBE_SKIP_GATES: "storage" });
    expect(all).toContain("skipping the storage gate for data-w2");
    expect(exitCode, all).toBe(0);
  });
});

/** Runs a pod on a node, with a PodDisruptionBudget named `slow` that forbids its eviction. */
async function blockDrain(lab: Lab, hostname: string): Promise<void> {
  const nodeSelector = { "kubernetes.io/hostname": hostname };
  const deployment = workload("Deployment", "slow", { nodeSelector });
  await lab.apply(deployment, {
    apiVersion: "policy/v1",
    kind: "PodDisruptionBudget",
    metadata: deployment.metadata,
    spec: { minAvailable: 1, selector: deployment.spec.selector },
  });
  await lab.kubectl("rollout", "status", "deployment/slow", "--namespace=default", "--timeout=60s");
}
