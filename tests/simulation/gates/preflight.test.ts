import { describe, expect, test } from "vitest";
import { installerOf } from "../model/machine.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  expectStopped,
  previewText,
  recordCalls,
  rewriteApi,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

const kubelet = "ghcr.io/siderolabs/kubelet:v1.35.2";
const mirror = { machine: { registries: { mirrors: { "*": { endpoints: ["https://mirror"] } } } } };
const pullsIn = (log: readonly string[]) => log.filter((line) => line.includes("pulling "));

describe("images", () => {
  test.each([
    installerOf({ talosVersion: "v1.14.2", schematicId: "plain" }),
    kubelet,
    "registry.k8s.io/kube-scheduler:v1.35.2",
    "registry.k8s.io/kube-proxy:v1.35.2",
  ])("an upgrade changes nothing while %s is not published", async (image) => {
    const sim = await smallCluster();
    Object.assign(sim.stack, { talosVersion: "v1.14.2", kubernetesVersion: "v1.35.2" });
    sim.cluster.unpublishedImages.add(image);
    expectStopped(await sim.up(), new RegExp(`cannot pull an image:[-\\s]+${image} \\(not found`));
  });

  test.each([
    { machine: { kubelet: { image: "typo/image:v1.35.1" } } },
    { cluster: { apiServer: { image: "typo/image:v1.35.1" } } },
    { cluster: { etcd: { image: "typo/image:v3.7.1" } } },
  ])("a patch changes nothing while its image is missing: %j", async (patch) => {
    const sim = await smallCluster();
    sim.stack.patch(patch, "c1");
    sim.cluster.unpublishedImages.add("typo/image:v1.35.1").add("typo/image:v3.7.1");
    expectStopped(await sim.up(), ["image-unavailable", "typo/image:v"]);
  });

  test("the error names every node that cannot pull, even if its turn is last", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.stack.talosVersion = "v1.14.2";
    sim.inject("pullFails", "w1");
    sim.inject("pullFails", "w2");
    expectStopped(await sim.up(), ["preflight", /w1 .* cannot pull.*\nw2 .* cannot pull/]);
  });

  test("each goes to the namespace in which Talos looks for it", async () => {
    const sim = await smallCluster();
    sim.stack.kubernetesVersion = "v1.35.2";
    expect((await sim.preview()).work.pulls.at(-1)?.images).toMatchObject([
      { reference: "registry.k8s.io/kube-proxy:v1.35.2", namespace: "cri" },
      { reference: kubelet, namespace: "system" },
    ]);
  });

  test("four nodes wait for one pull, and do not pull again at their turn", async () => {
    const upgrade = async (pullSeconds: number) => {
      const sim = await Simulation.running({ workers: 1 });
      sim.cluster.pullSeconds = pullSeconds;
      sim.stack.talosVersion = "v1.14.2";
      return converge(sim);
    };
    const [fast, slow] = [await upgrade(0), await upgrade(1000)];
    expect(slow.seconds - fast.seconds).toBeLessThan(1200);
    expect(pullsIn(slow.log)).toHaveLength(4);
  });

  test("a run that needs no new image and no reboot does not start the step", async () => {
    const sim = await smallCluster();
    sim.stack.patch("kubelet");
    expect((await converge(sim)).steps).not.toContain("preflight");
  });

  test("a paused node pulls nothing", async () => {
    const sim = await smallCluster();
    sim.stack.talosVersion = "v1.14.2";
    sim.stack.node("w1").paused = true;
    const calls = recordCalls(sim, /^pullImage w1/);
    await converge(sim);
    expect(calls).toEqual([]);
  });

  test("a missing image does not keep a broken node from being repaired", async () => {
    const sim = await smallCluster();
    sim.drift("w1", "crashKubelet");
    sim.wait(120);
    sim.stack.kubernetesVersion = "v1.35.2";
    sim.cluster.unpublishedImages.add(kubelet);
    const { error, changes } = await sim.up();
    expect([error, changes]).toEqual([
      expect.stringContaining("cannot pull"),
      ["applyConfig w1 no-reboot"],
    ]);
  });

  test("one failed request is retried", async () => {
    const sim = await smallCluster();
    sim.stack.talosVersion = "v1.14.2";
    sim.before("pullImage w1", throwing(noAnswer));
    await converge(sim);
  });

  test("a node that reboots meanwhile is waited for", async () => {
    const sim = await smallCluster();
    sim.stack.talosVersion = "v1.14.2";
    sim.before("pullImage w1", () => sim.injectFor(45, "powerOff", "w1"));
    await converge(sim);
  });

  test.each([
    ["registry", mirror],
    ["network", { machine: { network: { nameservers: ["192.0.2.1"] } } }],
  ])("a fix of the node's %s settings has to precede an upgrade", async (_, patch) => {
    const sim = await smallCluster();
    sim.stack.talosVersion = "v1.14.2";
    sim.stack.patch(patch, "w1");
    const endFault = sim.inject("pullFails", "w1");
    expectStopped(await sim.up(), ["image-needs-config"]);
    sim.stack.talosVersion = "v1.14.1";
    sim.after("applyConfig w1", endFault);
    await converge(sim);
    sim.stack.talosVersion = "v1.14.2";
    await converge(sim);
  });

  test("a failure only warns if the image comes with the config that may fix it", async () => {
    const sim = await smallCluster();
    sim.stack.patch(mirror, "w1");
    sim.stack.patch({ machine: { kubelet: { image: "mirror.example/kubelet:v1.35.1" } } }, "w1");
    sim.injectUntil("applyConfig w1", "pullFails", "w1");
    expect((await converge(sim)).log.join("\n")).toMatch(/warning: w1 .* cannot pull/);
  });
});

describe("a drain that may not finish", () => {
  const addBarePod = (sim: Simulation) => sim.cluster.workloads.add("Pod", "debug", { on: ["w1"] });

  test("is a warning of the preview", async () => {
    const sim = await smallCluster();
    addBarePod(sim);
    sim.stack.patch("needsReboot");
    expect((await sim.preview()).prevented.refusals).toEqual([]);
    expect(await previewText(sim)).toMatch(
      /w1 .* apps\/debug has no controller.*- pod\/apps\/debug/s,
    );
  });

  test("stops the run before its first node, even if a request is lost", async () => {
    const sim = await smallCluster();
    addBarePod(sim);
    sim.stack.patch("needsReboot");
    await sim.preview();
    sim.before("GET /apis/policy/v1/poddisruptionbudgets", throwing(noAnswer));
    expectStopped(await sim.confirm(), ["preflight", { permanentOverride: "pod/apps/debug" }]);
  });

  test("keeps a pod without a controller, on a cordoned node where others stay", async () => {
    const sim = await smallCluster();
    addBarePod(sim);
    sim.cluster.workloads.add("Deployment", "zigbee", { on: ["w1"], pinnedBy: "nodeSelector" });
    sim.cordonByHand("w1");
    expectStopped(await sim.reboot("w1"), [
      "drain-blocked",
      { permanentOverride: "pod/apps/debug" },
    ]);
  });

  test("deletes no pod of two budgets if only one is allowed", async () => {
    const sim = await smallCluster({ stack: { allow: ["pdb/apps/plex"] } });
    const { workloads } = sim.cluster;
    const plex = workloads.add("Deployment", "plex", { on: ["w1"], budget: { minAvailable: 1 } });
    const pods = [...workloads.podsOf(plex)];
    rewriteApi(/poddisruptionbudgets/, ({ items: [own] }) => ({
      items: [own, { ...own, metadata: { name: "all", namespace: "apps" } }],
    }));
    expectFailed(await sim.reboot("w1"), ["drain-blocked", { permanentOverride: "pdb/apps/all" }]);
    expect(pods.map(({ isTerminating }) => isTerminating)).toEqual([false]);
  });

  test("is not mentioned for a node that does not reboot", async () => {
    const sim = await smallCluster();
    addBarePod(sim);
    sim.stack.patch("needsReboot", "c1");
    expect((await sim.preview()).shown.warnings).toEqual([]);
  });

  test("is only a warning if no other node could take the pods", async () => {
    const sim = await smallCluster();
    addBarePod(sim);
    sim.cluster.patchNode("c1", {
      spec: { taints: [{ key: "control-plane", effect: "NoSchedule" }] },
    });
    sim.stack.patch("needsReboot", "w1");
    expect((await sim.preview()).shown).toMatchObject({
      warnings: [{ message: expect.stringContaining("go down with the node") }],
      expectedStops: [],
    });
  });
});

describe("the endpoint", () => {
  const at = (host: string) => ({
    cluster: { controlPlane: { endpoint: `https://${host}:6443` } },
  });
  const edits = {
    kubernetes: ({ stack }: Simulation) => Object.assign(stack, { kubernetesVersion: "v1.35.2" }),
    talos: ({ stack }: Simulation) => Object.assign(stack, { talosVersion: "v1.14.2" }),
    apiServer: ({ stack }: Simulation) => stack.patch("apiServer"),
    kubelet: ({ stack }: Simulation) => stack.patch("kubelet"),
  };

  test.each([
    [3, "192.0.2.100", "kubernetes", undefined],
    [3, "192.0.2.100", "apiServer", "virtual-ip"],
    [3, "192.0.2.100", "talos", undefined],
    [3, "192.0.2.100", "kubelet", undefined],
    [3, "api.example", "apiServer", "name-of-virtual-ip"],
    [3, "192.0.2.12", "talos", "node-address"],
    [3, "192.0.2.200", "kubernetes", undefined],
    [2, "192.0.2.200", "talos", "quorum"],
    [1, "192.0.2.200", "apiServer", "only-api-server"],
  ] as const)(
    "of %d nodes at %s, after an edit of %s: %s",
    async (controlPlane, host, edit, cause) => {
      const sim = Simulation.unmanaged({ controlPlane, patches: [at(host)] });
      edits[edit](sim);
      expect((await sim.preview()).shown.apiInterruption?.cause).toBe(cause);
    },
  );

  test("is mentioned in the summary", async () => {
    const sim = Simulation.unmanaged();
    edits.apiServer(sim);
    expect(await previewText(sim)).toMatch(/^No node reboots.* interrupted while the virtual IP/);
  });
});
