/** Reboots, and what can go wrong during them. */
import { expect, test } from "vitest";
import { stringify } from "yaml";
import {
  Lab,
  type LabNode,
  nodes,
  overlappingDowntimes,
  step,
  virtualIpPatch,
  waitForOutput,
} from "./lab.ts";

const common = { allowSchedulingOnControlPlanes: true };

test("what a node had before it has again, or the rollout stops there", async () => {
  const declared = nodes("back", "10.114.0", 3, 1);
  const lab = await Lab.start(
    "back",
    { endpoint: "https://10.114.0.8:6443", nodes: declared },
    { files: virtualIpPatch("10.114.0.8") },
  );
  const apply = async (...objects: object[]) => {
    lab.write("objects.yaml", objects.map((object) => stringify(object)).join("---\n"));
    await lab.kubectl("apply", "--filename", lab.path("objects.yaml"));
  };
  await step("three control plane nodes and a worker", () => lab.up());
  await lab.writeCredentials();
  const labels = { app: "driver" };
  const spec = {
    tolerations: [{ operator: "Exists" }],
    containers: [{ name: "driver", image: "example/driver:v1" }],
  };
  const template = { metadata: { labels }, spec };
  const driver = { selector: { matchLabels: labels }, template };
  await apply({
    apiVersion: "apps/v1",
    kind: "DaemonSet",
    metadata: { name: "driver", namespace: "default" },
    spec: driver,
  });
  await lab.kubectl(
    "rollout",
    "status",
    "daemonset/driver",
    "--namespace=default",
    "--timeout=60s",
  );

  const upgraded = async () =>
    (await lab.machines())
      .filter(({ talosVersion }) => talosVersion === "v1.14.2")
      .map(({ name }) => name);
  await lab.configure({ talosVersion: "v1.14.2" });
  for (const [fault, lacks] of [
    ["lose-disk", /back-c1 .* since it rebooted it lacks the disk \/dev\/\w+ \(Simulated/],
    ["lose-device", /back-c1 .* since it rebooted it lacks the resource \S+\/\S+/],
    ["driver-fails", /back-c1 .* since it rebooted it lacks a ready pod of default\/driver/],
  ] as const) {
    await step(fault, async () => {
      await lab.fault("back-c1", fault);
      // The upgrade is its first reboot. Then somebody repairs it, and something else is missing.
      if ((await upgraded()).length > 0) {
        await lab.power("back-c1", "off");
        await lab.power("back-c1", "on");
      }
      expect(await lab.expectUpFails()).toMatch(lacks);
      expect(await upgraded(), "no further node was touched").toEqual(["back-c1"]);
      expect((await lab.spawn("phoebe", ["status"])).all).toContain(
        "back-c1: an unfinished run cordoned it",
      );
      await lab.fault("back-c1", "mend");
    });
  }
  await lab.power("back-c1", "off");
  await lab.power("back-c1", "on");

  await step("an installer that fails says why, and the node takes pods as before", async () => {
    await lab.fault("back-c2", "installer-fails");
    expect(await lab.expectUpFails()).toMatch(
      /back-c2 .* did not install .*no space left on device/,
    );
    expect(await lab.nodeStatuses()).toMatchObject({ "back-c1": "Ready", "back-c2": "Ready" });
  });

  await step("a shutdown that fails takes the installation back", async () => {
    await lab.fault("back-c2", "busy-volume");
    expect(await lab.expectUpFails()).toMatch(
      /back-c2 .* came back with its previous system.*Talos reverted the installation/,
    );
    expect(await upgraded()).toEqual(["back-c1"]);
  });

  await step(
    "a machine that hangs in its firmware is found out alone, and can be upgraded without it",
    async () => {
      await lab.fault("back-c3", "no-firmware-boot");
      expect(await lab.expectUpFails(30)).toMatch(
        /back-c3 .* to come back.*set reboot: kexec in its entry/,
      );
      await lab.fault("back-c3", "mend");
      await lab.fault("back-w1", "no-firmware-boot");
      const kexec = (node: LabNode) =>
        node.hostname === "back-w1" ? { ...node, reboot: "kexec" } : node;
      await lab.kubectl("cordon", "back-w1");
      await lab.configure({ nodes: declared.map(kexec) });
      await lab.up();
      expect(await upgraded()).toHaveLength(4);
      expect(await lab.nodeStatuses(), "its owner had cordoned it").toMatchObject({
        "back-c3": "Ready",
        "back-w1": "Ready, cordoned",
      });
    },
  );
});

test("two runs at once never take two control plane nodes away", async () => {
  const lab = await Lab.start(
    "race",
    { ...common, endpoint: "https://10.115.0.8:6443", nodes: nodes("race", "10.115.0", 3) },
    { files: virtualIpPatch("10.115.0.8") },
  );
  await step("three control plane nodes", () => lab.up());
  await lab.writeCredentials();

  await step("two reboots at the same time", async () => {
    const runs = ["race-c1", "race-c2"].map((name) => lab.spawn("phoebe", ["reboot", name]));
    const ended = await Promise.all(runs);
    expect(
      ended.map(({ exitCode }) => exitCode),
      ended.map(({ all }) => all).join("\n"),
    ).toEqual([0, 0]);
    expect(ended.map(({ all }) => all).join("\n")).toMatch(
      /waiting for the lease: it is held by .*, working on race-c\d/,
    );
    expect(overlappingDowntimes(await lab.machines())).toEqual([]);
  });

  await step("the half-finished upgrade is previewed as the node that remains", async () => {
    const [c1, c2, c3] = nodes("race", "10.115.0", 3);
    await lab.configure({ talosVersion: "v1.14.2", nodes: [c1, c2, { ...c3, paused: true }] });
    await lab.up();
    await lab.configure({ nodes: [c1, c2, c3] });
    const preview = await lab.run("pulumi", "preview", "--non-interactive");
    expect([...new Set(preview.match(/race-c\d(?= +Talos 1\.14\.1 → 1\.14\.2)/g))]).toEqual([
      "race-c3",
    ]);
  });

  await step(
    "a member that is lost while another node is drained keeps that node from leaving",
    async () => {
      const labels = { app: "slow" };
      const spec = {
        nodeSelector: { "kubernetes.io/hostname": "race-c3" },
        containers: [{ name: "slow", image: "example/slow:v1" }],
      };
      const deployment = {
        replicas: 1,
        selector: { matchLabels: labels },
        template: { metadata: { labels }, spec },
      };
      const metadata = { name: "slow", namespace: "default" };
      const budget = { minAvailable: 1, selector: { matchLabels: labels } };
      const objects = [
        { apiVersion: "apps/v1", kind: "Deployment", metadata, spec: deployment },
        { apiVersion: "policy/v1", kind: "PodDisruptionBudget", metadata, spec: budget },
      ];
      lab.write("slow.yaml", objects.map((object) => stringify(object)).join("---\n"));
      await lab.kubectl("apply", "--filename", lab.path("slow.yaml"));
      await lab.kubectl(
        "rollout",
        "status",
        "deployment/slow",
        "--namespace=default",
        "--timeout=60s",
      );
      const { boots } = await lab.machine("race-c3");
      const run = lab.spawnUp({ NODE_TIMEOUT: "15" });
      await waitForOutput(run, /draining race-c3/);
      await lab.power("race-c1", "off");
      await lab.kubectl(
        "delete",
        "poddisruptionbudget",
        "slow",
        "--namespace=default",
        "--server=https://127.115.0.12:6443",
      );
      const { exitCode, all } = await run;
      expect(exitCode).not.toBe(0);
      expect(all).toMatch(/Timed out .*: race-c1 \S+ is unreachable/);
      expect(await lab.machine("race-c3")).toMatchObject({ talosVersion: "v1.14.1", boots });
      await lab.power("race-c1", "on");
      await lab.up();
      expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready", "Ready"]);
    },
  );
});
