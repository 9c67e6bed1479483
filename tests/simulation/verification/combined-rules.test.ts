/** Tests, manifests, extensions and batches, where one run has several of them. */
import { describe, expect, test } from "vitest";
import type { Machine } from "../model/machine.ts";
import { Simulation } from "../simulation.ts";
import { declare, equip, equipped, nut, stuckIn, tailscale } from "../support/extensions.ts";
import { converge, expectFailed, smallCluster, upgradedBy } from "../support/helpers.ts";

const isUpgraded = ({ image }: Machine) => image.talosVersion !== "v1.14.1";

describe("an extension that exits after a minute", () => {
  const [goodKey, badKey] = [tailscale("TS_HOSTNAME=shed"), tailscale("EXITS_AFTER=60")];

  test("is found although a node without the extension has got its document first", async () => {
    const sim = await equipped(goodKey, { controlPlane: 1, on: /w/ });
    sim.stack.node("c1").patches = [...goodKey.patches];
    await converge(sim);
    for (const node of sim.stack.nodes) node.patches = [...badKey.patches];
    expectFailed(await sim.up(), ["rolled-back", { nodes: ["w1"] }]);
    expect(stuckIn(sim)).toEqual([]);
  });

  test("reaches only one worker of a batch", async () => {
    const stack = { maxUnavailableWorkers: 2 };
    const sim = await equipped(goodKey, { controlPlane: 1, on: /w/, stack });
    declare(sim, badKey, /w/);
    const run = await sim.up();
    expectFailed(run, ["rolled-back", { nodes: ["w1"] }]);
    expect(run.changes.join()).not.toContain("w2");
  });

  test("with a new version of Talos fails the first node", async () => {
    const sim = await equipped(goodKey, { controlPlane: 1, workers: 1 });
    const c1 = sim.machine("c1");
    const reconcile = c1.extensions.reconcile.bind(c1.extensions);
    const fault = " EXITS_AFTER=60";
    const rewrite = (edit: (config: string) => string) => {
      for (const [name, run] of c1.started)
        c1.started.set(name, { ...run, config: edit(run.config) });
    };
    c1.extensions.reconcile = () => {
      rewrite((config) => config.replace(fault, ""));
      reconcile();
      if (isUpgraded(c1)) rewrite((config) => config + fault);
    };
    sim.stack.talosVersion = "v1.14.2";
    const run = await sim.up();
    expect(run.error).toContain("ext-tailscale");
    expect(upgradedBy(run)).toEqual(["c1"]);
  });
});

test("phoebe reboot refuses a node whose extension waits for its document", async () => {
  const sim = await equipped(equip(nut.extensions), { controlPlane: 1, workers: 1, on: /w1/ });
  const run = await sim.reboot("w1");
  expect(run.error).toContain("ExtensionServiceConfig named nut-client");
  expect([run.changes, sim.isCordoned("w1")]).toEqual([[], false]);
});

describe("while names do not resolve", () => {
  const flag = { cluster: { proxy: { extraArgs: { "proxy-mode": "nftables" } } } };

  test("a flag for kube-proxy that is the repair needs no override", async () => {
    const sim = await Simulation.running();
    sim.cluster.probePods.hasDns = () => sim.cluster.manifests.objects.size > 0;
    sim.stack.patch(flag);
    await converge(sim);
  });

  test("a flag that is no repair fails the run", async () => {
    const sim = await Simulation.running();
    sim.cluster.probePods.hasDns = () => false;
    sim.stack.patch(flag);
    expectFailed(await sim.up(), ["untested"]);
  });

  test("a Kubernetes upgrade says that the repair has to come first", async () => {
    const sim = await smallCluster({ patches: ["wrongClusterDns"] });
    const { kubernetesVersion } = sim.stack;
    sim.stack.revert("wrongClusterDns");
    sim.stack.kubernetesVersion = "v1.35.2";
    expectFailed(await sim.up(), ["untestable", { instruction: "apply it first" }]);
    sim.stack.kubernetesVersion = kubernetesVersion;
    await converge(sim);
    sim.stack.kubernetesVersion = "v1.35.2";
    await converge(sim);
  });
});

test("the last batch is not upgraded while an app that ran on both of its workers fails", async () => {
  const sim = await smallCluster({ workers: 2, stack: { maxUnavailableWorkers: 2 } });
  sim.cluster.workloads.add("Deployment", "app", {
    on: ["w1", "w2"],
    replicas: 2,
    failsOn: isUpgraded,
  });
  sim.stack.talosVersion = "v1.14.2";
  const run = await sim.up();
  expect(run.error).toContain("apps/app");
  expect(upgradedBy(run).length).toBeLessThan(3);
});

test("a registry's login is tested with the image of an app that crashes", async () => {
  const sim = await smallCluster();
  const image = "registry.example/apps/agent:1";
  const podSpec = { containers: [{ name: "app", image }] };
  sim.cluster.workloads.add("Deployment", "agent", { podSpec, failsOn: () => true });
  sim.wait(600);
  sim.cluster.probePods.registryError = ({ active }, pulled) =>
    pulled === image && active?.text.includes("mistyped") ? "401 Unauthorized" : undefined;
  const auth = { username: "ada", password: "mistyped" };
  sim.stack.patch({ machine: { registries: { config: { "registry.example": { auth } } } } });
  expectFailed(await sim.up(), ["rolled-back", `it cannot pull ${image}`]);
});
