/** A node is disrupted only while replicated storage is healthy. */
import { expect, test } from "vitest";
import { killUpAt, Lab, nodes, overlappingDowntimes, step, toLoopback } from "./lab.ts";
import { longhornObject, postgres, postgresApi, Storage } from "./storage.ts";

/** Milliseconds that data takes to heal after a node's return. HEALING=120 makes it as slow as real data. */
const healing = Number(process.env.HEALING ?? 10) * 1000;
/** Seconds. What is missing and not being rebuilt is given up after a twelfth of it. */
const env = { STORAGE_TIMEOUT: String((healing * 12) / 1000) };

test("no node leaves while data lacks a copy", { timeout: healing * 150 }, async () => {
  const declared = nodes("data", "10.116.0", 1, 3);
  const versions = { talosVersion: "v1.14.0", talosContract: "v1.14" };
  const lab = await Lab.start("storage", {
    endpoint: "https://10.116.0.11:6443",
    nodes: declared,
    maxUnavailableWorkers: 3,
    ...versions,
  });
  lab.write(
    "patches/global/time.yaml",
    "apiVersion: v1alpha1\nkind: TimeSyncConfig\nntp: { servers: [time.example] }\n",
  );
  await step("a control plane node and three workers", () => lab.up());
  await lab.writeCredentials();
  const storage = new Storage(lab, toLoopback("10.116.0.11"), healing);
  const upgraded = async (version: string) =>
    (await lab.machines()).filter(({ talosVersion }) => talosVersion === version).length;
  const fails = async () => {
    const { exitCode, all } = await lab.spawnUp(env);
    expect(exitCode, all).not.toBe(0);
    expect(Object.values(await lab.nodeStatuses()), "nothing is cordoned").toEqual([
      "Ready",
      "Ready",
      "Ready",
      "Ready",
    ]);
    return all;
  };
  /** The turn of a run that was killed ends by itself after two minutes: tests/e2e/upgrade.test.ts waits for that. */
  const killed = async (moment: RegExp) => {
    await killUpAt(lab, moment, env);
    await lab.kubectl("delete", "lease", "phoebe", "--namespace=kube-system");
  };
  /** Makes a change that all nodes reboot for. None leaves before the data of the one before has healed. */
  const changesAll = async (said: RegExp) => {
    const { text } = await lab.up(env);
    expect(text).toMatch(said);
    expect(overlappingDowntimes(await lab.machines(), healing)).toEqual([]);
  };

  await lab.configure({ talosVersion: "v1.14.1" });
  await step("an error is not taken for an answer", async () => {
    await storage.define(postgresApi({ fails: false }));
    await storage.apply(postgres("db", 3));
    await storage.define(postgresApi({ fails: true }));
    expect(await fails()).toMatch(
      /data-c1 .* was not touched, because storage is degraded: .*\/clusters\S* answers \d+: .*corrupt object/,
    );
    await storage.define(postgresApi({ fails: false }));
  });

  await step(
    "a volume that is never whole is given up, and ignored by the line in the message",
    async () => {
      await storage.install("Longhorn");
      const conditions = [{ type: "Scheduled", status: "False", message: "insufficient storage" }];
      await storage.apply(
        longhornObject("Volume", "photos", { status: { robustness: "degraded", conditions } }),
      );
      const problem = "Longhorn: photos is degraded and not rebuilding: insufficient storage";
      const preview = await lab.run("pulumi", "preview", "--non-interactive", "--color=never");
      expect(preview).toContain(`Reboots wait for healthy storage. ${problem}`);
      const text = await fails();
      expect(text).toContain(problem);
      const [, command = ""] =
        /If that is intended: kubectl (label .*?)\. See/.exec(text.replace(/\s+/g, " ")) ?? [];
      await lab.kubectl(...command.split(" "));
    },
  );

  await step("killed while it waits", async () => {
    storage.isRebuildPaused = true;
    await killed(/waiting for healthy storage/);
    expect(await upgraded("v1.14.1")).toBe(0);
    storage.isRebuildPaused = false;
  });

  await step("killed while it drains a worker", async () => {
    const labels = { app: "slow" };
    const spec = {
      nodeSelector: { "kubernetes.io/hostname": "data-w2" },
      containers: [{ name: "slow", image: "example/slow:v1" }],
    };
    const metadata = { name: "slow", namespace: "default" };
    const selector = { matchLabels: labels };
    await storage.apply(
      {
        apiVersion: "apps/v1",
        kind: "Deployment",
        metadata,
        spec: { replicas: 1, selector, template: { metadata: { labels }, spec } },
      },
      {
        apiVersion: "policy/v1",
        kind: "PodDisruptionBudget",
        metadata,
        spec: { minAvailable: 1, selector },
      },
    );
    await lab.kubectl(
      "rollout",
      "status",
      "deployment/slow",
      "--namespace=default",
      "--timeout=60s",
    );
    await lab.configure({ maxUnavailableWorkers: 1 }); // so that the last one has its turn after data-w2
    await killed(/budget default\/slow allows no eviction from data-w2 now[\s\S]*draining data-w2/);
    await lab.configure({ maxUnavailableWorkers: 3 });
    expect(await lab.nodeStatuses()).toMatchObject({ "data-w2": "Ready, cordoned" });
    await lab.kubectl("delete", "poddisruptionbudget", "slow", "--namespace=default");
  });

  await step("the next run does not wait for what that cordon keeps degraded", async () => {
    await changesAll(/waiting for healthy storage: Longhorn: 1 volume is rebuilding, 2 GiB left/);
    expect(await upgraded("v1.14.1")).toBe(4);
  });

  await step(
    "the same with Rook-Ceph. A node with the only copy of a volume stays until Longhorn permits its reboot",
    async () => {
      const spec = { volumeName: "media", nodeID: "data-w1", healthyAt: "2026-01-01T00:00:00Z" };
      await storage.apply(longhornObject("Replica", "media-r-0", { spec }));
      await lab.configure({ talosVersion: "v1.14.2" });
      await storage.install("Ceph");
      const text = await fails();
      expect(text).toMatch(
        /data-w1 .* cannot be drained\. Longhorn: it holds the last replica of media.*node-drain-policy is allow-if/,
      );
      expect(text).toMatch(/waiting for healthy storage: Ceph: Degraded data redundancy: \d+/);
      expect(overlappingDowntimes(await lab.machines(), healing)).toEqual([]);
      await storage.apply(
        longhornObject("Setting", "node-drain-policy", { value: "allow-if-replica-is-stopped" }),
      );
      await lab.up(env);
      expect(await upgraded("v1.14.2")).toBe(4);
    },
  );

  await step("the same with CloudNativePG, for a configuration that needs a reboot", async () => {
    // Nothing refreshes its status from now on.
    await lab.kubectl(
      "label",
      "cephclusters",
      "--all",
      "--all-namespaces",
      "phoebe.dev/ignore=true",
    );
    await storage.install("CloudNativePG");
    lab.write(
      "patches/global/environment.yaml",
      "apiVersion: v1alpha1\nkind: EnvironmentConfig\nvariables: { A: b }\n",
    );
    await changesAll(
      /waiting for healthy storage: CloudNativePG: default\/db: 2 of 3 instances ready/,
    );
  });

  await step("a node that is removed waits, too, and the gate can be skipped", async () => {
    storage.isRebuildPaused = true;
    await lab.configure({ nodes: declared.slice(0, 3) });
    const remove = (env: Record<string, string>) =>
      lab.spawn("phoebe", ["remove-node", "data-w3", "--reset", "--yes"], {
        env,
      });
    expect((await remove({ STORAGE_TIMEOUT: "6" })).all).toMatch(
      /data-w3 .* was not touched, because storage is degraded: CloudNativePG/,
    );
    expect(await lab.nodeStatuses()).toMatchObject({ "data-w3": "Ready" });
    const { exitCode, all } = await remove({ PHOEBE_SKIP_GATES: "storage" });
    expect(all).toMatch(/skipping the storage gate for data-w3/);
    expect(exitCode, all).toBe(0);
  });
});
