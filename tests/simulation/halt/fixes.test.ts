/**
 * During a halt, the user can go back, edit a release, or try a fix on the nodes that the halt names.
 * The other nodes wait until the fix works.
 */

import { describe, expect, test } from "vitest";
import { whileNodesDiffer } from "../../../lib/config/overrides.ts";
import { formatPlan } from "../../../lib/rollout/format/plan.ts";
import type { Machine } from "../model/machine.ts";
import { charts } from "../model/releases.ts";
import { type Setup, Simulation } from "../simulation.ts";
import { converge } from "../support/helpers.ts";
import { recordUp } from "../support/record-up.ts";
import { addReleases, declareChart } from "../support/releases.ts";
import { otherSchematic } from "../support/stack.ts";
import { actionsOf, codesOf, oneRunNamesOf } from "../support/stops.ts";

type Predicate = (machine: Machine) => unknown;

const has = (text: string) => (machine: Machine) => machine.active?.text.includes(text) === true;
const isPatched = has("max-pods");
const isUpgraded = ({ image }: Machine) => image.talosVersion !== "v1.14.1";
const hasOtherSchematic = ({ image }: Machine) => image.schematicId === otherSchematic;
const nodesWith = ({ cluster }: Simulation, predicate: Predicate) =>
  cluster.machines.filter(predicate).map(({ hostname }) => hostname);
const previewOf = async (sim: Simulation) => formatPlan(await sim.preview()).join("\n");

async function createCluster(setup?: Setup) {
  const sim = await Simulation.running({ controlPlane: 1, workers: 2, ...setup });
  return { sim, ...addReleases(sim) };
}

async function expectSuccess(sim: Simulation, ...allow: string[]) {
  const run = await sim.up({ allow });
  expect([run.outcome, sim.differences(), sim.cluster.baseline], run.error).toEqual([
    "succeeded",
    [],
    undefined,
  ]);
  return run;
}

async function expectStop(sim: Simulation, code = "halted") {
  const run = await recordUp(sim);
  expect(codesOf(run), run.summary).toEqual([code]);
  return { ...run, summary: run.summary.replace(/\s+/g, " ") };
}

/** Declares an upgrade that breaks a driver on the workers, or on all nodes if there are none. */
async function withBadUpgrade(isFixed: Predicate = () => false, setup?: Setup) {
  const { sim } = await createCluster(setup);
  const on = setup?.workers === 0 ? undefined : ["w1", "w2"];
  sim.cluster.workloads.add("DaemonSet", "driver", {
    on,
    failsOn: (each) => isUpgraded(each) && !isFixed(each),
  });
  sim.wait(30);
  sim.stack.talosVersion = "v1.14.2";
  return sim;
}

describe("an upgrade's halt ends without an override", () => {
  test.each<[string, Setup]>([
    ["a worker", {}],
    ["a batch of workers", { stack: { maxUnavailableWorkers: 2 } }],
    ["the first of three control plane nodes", { controlPlane: 3, workers: 0 }],
  ])("with a patch, after a halt at %s", async (_, setup) => {
    const sim = await withBadUpgrade(isPatched, setup);
    await expectStop(sim);
    sim.stack.patch("kubelet");
    await expectSuccess(sim);
  });

  test("with a patch, although Kubernetes is still to be upgraded", async () => {
    const sim = await withBadUpgrade(isPatched, { workers: 0 });
    sim.stack.kubernetesVersion = "v1.35.2";
    await expectStop(sim);
    sim.stack.patch("kubelet");
    await expectSuccess(sim);
  });

  test("with a schematic, which the damaged node gets first", async () => {
    const sim = await withBadUpgrade(hasOtherSchematic);
    await expectStop(sim);
    sim.stack.schematicId = otherSchematic;
    const { changes } = await expectSuccess(sim);
    expect(changes.find((change) => change.startsWith("upgrade"))).toBe("upgrade w1");
  });

  test("with a newer version, after one that stayed on the damaged node", async () => {
    const sim = await withBadUpgrade(({ image }) => image.talosVersion === "v1.14.4");
    await expectStop(sim);
    sim.stack.talosVersion = "v1.14.3";
    await expectStop(sim);
    await expectStop(sim);
    expect(nodesWith(sim, ({ image }) => image.talosVersion === "v1.14.3")).toEqual(["w1"]);
    sim.stack.talosVersion = "v1.14.4";
    await expectSuccess(sim);
  });

  test("with a schematic, although the damaged node's storage is down", async () => {
    const sim = await withBadUpgrade(() => true, { storage: "longhorn" });
    const w1 = sim.machine("w1");
    const harm = { breaks: "storage", seconds: 0 };
    Object.defineProperty(w1, "harm", {
      get: () => (isUpgraded(w1) && !hasOtherSchematic(w1) ? harm : undefined),
    });
    await expectStop(sim);
    sim.stack.schematicId = otherSchematic;
    await expectSuccess(sim);
  });

  test("with an edit of the CNI, although the node has failed verification", async () => {
    const { sim, versionOn } = await createCluster();
    sim.cluster.probePods.isCutOff = (each) =>
      isUpgraded(each) && versionOn(each) === charts.original;
    sim.stack.talosVersion = "v1.14.2";
    await expectStop(sim, "verification-failed");
    declareChart(sim, "cilium", "harmless");
    expect((await expectSuccess(sim)).changes[0]).toBe("helm apps/cilium");
  });

  test("with an edit of a release, after an edit of the CNI that did not help", async () => {
    let isFixed = false;
    const sim = await withBadUpgrade(() => isFixed);
    await expectStop(sim);
    declareChart(sim, "cilium", "harmless");
    expect((await expectStop(sim)).summary).toContain("w1 became unhealthy during it");
    declareChart(sim, "dns", "harmless");
    sim.after("helm apps/dns", () => {
      isFixed = true;
    });
    await expectSuccess(sim);
  });

  test("with the revert of both the upgrade and a patch that did not revive the kubelet", async () => {
    const { sim } = await createCluster();
    const w1 = sim.machine("w1");
    const harm = { breaks: "kubelet", seconds: 0 };
    Object.defineProperty(w1, "harm", { get: () => (isUpgraded(w1) ? harm : undefined) });
    sim.stack.talosVersion = "v1.14.2";
    await expectStop(sim, "verification-failed");
    sim.stack.patch("kubelet", "w1");
    await expectStop(sim, "not-rolled-back");
    sim.stack.talosVersion = "v1.14.1";
    sim.stack.revert("kubelet");
    await expectSuccess(sim, "downgrade/v1.14.2");
  });

  test("with the revert of both the upgrade and an edit of the CNI that did not help", async () => {
    const { sim, agents } = await createCluster();
    agents.failsOn = isUpgraded;
    sim.stack.talosVersion = "v1.14.2";
    await expectStop(sim);
    declareChart(sim, "cilium", "harmless");
    expect((await expectStop(sim, "release-not-ready")).summary).toContain(
      "also undo your edit of the nodes",
    );
    sim.stack.talosVersion = "v1.14.1";
    declareChart(sim, "cilium", "original");
    await expectSuccess(sim, "downgrade/v1.14.2");
  });
});

describe("a release's halt", () => {
  async function withDeadNetwork() {
    const { sim, versionOn } = await createCluster();
    const { probePods, machines } = sim.cluster;
    probePods.isCutOff = (each) =>
      versionOn(each) === charts.harmless && !machines.every(isPatched);
    declareChart(sim, "cilium", "harmless");
    await expectStop(sim);
    return sim;
  }

  test("ends with a patch, after a wrong guess, and with another release queued", async () => {
    const { sim, agents, versionOn } = await createCluster();
    agents.failsOn = (each) => versionOn(each) === charts.harmless && !isPatched(each);
    declareChart(sim, "cilium", "harmless");
    declareChart(sim, "dns", "harmless");
    await expectStop(sim, "release-not-ready");
    expect(await previewOf(sim)).toContain("until the halt has ended: the edit of apps/dns.");
    sim.stack.patch("sysctl");
    await expectStop(sim);
    sim.stack.patch("kubelet");
    await expectSuccess(sim);
  });

  test("is not blamed on a release that was edited afterwards", async () => {
    const { sim } = await createCluster();
    declareChart(sim, "dns", "silent");
    await expectStop(sim);
    declareChart(sim, "cilium", "harmless");
    expect((await expectStop(sim)).stops).toMatchObject([{ about: "apps/dns" }]);
  });

  test("holds back a node's removal", async () => {
    const sim = await withDeadNetwork();
    expect(codesOf(await sim.removeNode("w2", "reset"))).toEqual(["halted"]);
  });

  test("holds back a removal even if the run was killed before its probes", async () => {
    const { sim } = await createCluster();
    declareChart(sim, "cilium", "silent");
    sim.after("helm apps/cilium", () => sim.kill());
    expect((await sim.up()).outcome).toBe("killed");
    sim.wait(300);
    expect(codesOf(await sim.removeNode("w2", "reset"))).toEqual(["halted"]);
  });

  test("holds back a removal while only the release's old pods work", async () => {
    const { sim } = await createCluster();
    declareChart(sim, "dns", "crashing");
    await expectStop(sim, "release-not-ready");
    const run = await sim.removeNode("w2", "reset");
    expect(codesOf(run)).toEqual(["halted"]);
    sim.user.exported = { allow: oneRunNamesOf(run) };
    expect((await sim.removeNode("w2", "reset")).outcome).toBe("succeeded");
  });

  test("is not missed if the API was unreachable during the first probes", async () => {
    const { sim } = await createCluster();
    declareChart(sim, "dns", "silent");
    sim.before("POST /apis/batch/v1/namespaces/kube-system/jobs", () =>
      sim.later(100, sim.inject("apiUnreachable")),
    );
    await expectStop(sim);
  });

  test("ends with a patch that only helps once all nodes have it, if the user says so", async () => {
    const sim = await withDeadNetwork();
    sim.stack.patch("kubelet");
    expect((await expectStop(sim)).error).toContain(whileNodesDiffer);
    expect(nodesWith(sim, isPatched)).toEqual(["c1"]);
    await converge(sim, { allow: [whileNodesDiffer] });
  });

  test.each([
    ["does harm", "breakPods", (each: Machine) => each.harm],
    ["reboots, and does not help", "needsReboot", has("GRPC_GO")],
  ] as const)("lets a patch that %s reach only one node", async (_, patch, hasPatch) => {
    const sim = await withDeadNetwork();
    sim.stack.patch(patch);
    await expectStop(sim);
    await expectStop(sim);
    expect(nodesWith(sim, hasPatch)).toEqual(["c1"]);
  });

  test.each([{ talosVersion: "v1.14.2" }, { kubernetesVersion: "v1.35.2" }])(
    "holds back %o",
    async (edit) => {
      const { sim } = await createCluster();
      declareChart(sim, "cilium", "crashing");
      await expectStop(sim, "release-not-ready");
      Object.assign(sim.stack, edit);
      expect(await previewOf(sim)).toContain("Held back until the halt has ended");
      expect((await expectStop(sim)).changes).toEqual([]);
    },
  );

  test("ends with a patch in a new cluster, after a wrong guess", async () => {
    const sim = new Simulation({ controlPlane: 1, workers: 1 });
    const failsOn = (each: Machine) => !isPatched(each);
    const edit = () =>
      sim.cluster.workloads.add("Deployment", "servers", { release: "dns", failsOn });
    sim.stack.releases = [{ name: "apps/dns", isManaged: true, isCni: false, edit }];
    await expectStop(sim, "release-not-ready");
    sim.stack.patch("label");
    await expectStop(sim, "release-not-ready");
    sim.stack.patch("kubelet");
    await expectSuccess(sim);
  });
});

test("a bad setting stays on one node, although each node has its own value and is damaged", async () => {
  const { sim } = await createCluster({ controlPlane: 3, workers: 0 });
  const isBad = has("vm.dirty_ratio");
  sim.cluster.workloads.add("DaemonSet", "mesh", {
    failsOn: () => sim.cluster.machines.some(isBad),
  });
  sim.stack.talosVersion = "v1.14.2";
  for (const value of ["1", "2", "3"])
    sim.stack.patch({ machine: { sysctls: { "vm.dirty_ratio": value } } }, `c${value}`);
  await expectStop(sim);
  sim.stack.patch("label");
  await expectStop(sim);
  expect(nodesWith(sim, isBad)).toEqual(["c1"]);
});

describe("an edit of a release in the same commit as the nodes' edit", () => {
  async function halted() {
    const sim = await withBadUpgrade(hasOtherSchematic);
    declareChart(sim, "cilium", "harmless");
    return { sim, ...(await expectStop(sim)) };
  }

  test("is announced by the halt, and applied by the rerun", async () => {
    const { sim, summary } = await halted();
    expect(summary).toContain("The next run applies your edit of apps/cilium despite the halt");
    expect((await expectStop(sim)).changes).toEqual(["helm apps/cilium"]);
  });

  test("is rolled out before a node gets its fix", async () => {
    const { sim } = await halted();
    sim.stack.schematicId = otherSchematic;
    expect((await expectSuccess(sim)).steps.slice(0, 3)).toEqual([
      "apps/cilium",
      "apps/cilium-ready",
      "repair",
    ]);
  });

  test("waits until the nodes have gone back", async () => {
    const { sim } = await halted();
    sim.stack.talosVersion = "v1.14.1";
    expect((await expectSuccess(sim, "downgrade/v1.14.2")).changes.at(-1)).toBe("helm apps/cilium");
  });

  test("stays behind the nodes if the halt is accepted", async () => {
    const { sim } = await halted();
    expect((await expectSuccess(sim, "daemonset/apps/driver=2")).changes.at(-1)).toBe(
      "helm apps/cilium",
    );
  });

  test("stays behind the nodes if the halt has cleared", async () => {
    const { sim } = await halted();
    for (const app of sim.cluster.workloads.daemonSets) app.failsOn = () => false;
    sim.cluster.reconcile();
    sim.wait(600);
    expect((await expectSuccess(sim)).changes.at(-1)).toBe("helm apps/cilium");
  });

  test("lets no further node get a bad patch whose path differs by node", async () => {
    const { sim } = await createCluster();
    sim.cluster.workloads.add("DaemonSet", "router", { failsOn: has("arp_ignore") });
    for (const [index, { hostname }] of sim.stack.nodes.entries())
      sim.stack.patch(
        { machine: { sysctls: { [`net.ipv4.conf.eth${index}.arp_ignore`]: "8" } } },
        hostname,
      );
    declareChart(sim, "dns", "harmless");
    await expectStop(sim);
    await expectStop(sim);
    expect(nodesWith(sim, has("arp_ignore"))).toEqual(["c1"]);
  });

  test("stays behind the nodes after a mere interruption", async () => {
    const { sim } = await createCluster();
    sim.stack.patch("kubelet");
    declareChart(sim, "cilium", "harmless");
    sim.after("applyConfig c1", () => sim.kill());
    await sim.up();
    expect((await expectSuccess(sim)).changes.at(-1)).toBe("helm apps/cilium");
  });

  test("is rolled out before the first node if the CNI is unhealthy", async () => {
    const { sim, agents } = await createCluster();
    agents.failsOn = ({ hostname }) => hostname === "w2";
    sim.cluster.reconcile();
    sim.stack.talosVersion = "v1.14.2";
    declareChart(sim, "cilium", "harmless");
    expect((await expectSuccess(sim)).steps.slice(0, 2)).toEqual([
      "apps/cilium",
      "apps/cilium-ready",
    ]);
  });
});

test("the plan lists the edits that the halt holds back, and not the fix", async () => {
  const sim = await withBadUpgrade();
  await expectStop(sim);
  sim.stack.patch("kubelet");
  expect(await previewOf(sim)).toContain(
    "Held back until the halt has ended: Talos on w2; the config on c1, w2.",
  );
});

describe("the advice", () => {
  test("at a halt is to go back, to fix it, or to accept it", async () => {
    const run = await expectStop(await withBadUpgrade());
    expect(actionsOf(run)).toEqual(["go-back", "fix", "allow"]);
    expect(run.summary).toContain("The other nodes wait until the fix works on w1.");
  });

  test("for a node that is silent since its upgrade is the boot menu, and not a pause", async () => {
    const { sim } = await createCluster();
    sim.stack.talosVersion = "v1.14.2";
    sim.inject("hangsOnReboot", "w1");
    for (const run of [await sim.up(), await sim.up()]) {
      expect(run.error).toContain("choose the previous entry in the boot menu");
      expect([run.planText, ...run.log, run.error].join()).not.toMatch(
        /paused: true|needs more time|erases/,
      );
    }
  });

  test("for a node that an edit has broken is not to pause it, and the plan warns of that", async () => {
    const { sim } = await createCluster();
    sim.stack.patch("kubelet", "w1", "w2");
    sim.after("applyConfig w1 no-reboot", () => sim.inject("kubeletDown", "w1"));
    for (const run of [await sim.up(), await sim.up()]) {
      expect(run.outcome).toBe("failed");
      expect(actionsOf(run)).not.toContain("pause");
    }
    sim.stack.node("w1").paused = true;
    expect(await previewOf(sim)).toContain("this run can break the next node too");
  });

  test("for a node that has not returned from a plain reboot includes a pause", async () => {
    const { sim } = await createCluster();
    sim.inject("hangsOnReboot", "w1");
    await sim.reboot("w1");
    sim.stack.patch("kubelet");
    expect(actionsOf(await sim.up())).toContain("pause");
  });

  test("for an absent node that the rollout has not changed includes a pause, which works", async () => {
    const { sim } = await createCluster();
    sim.stack.talosVersion = "v1.14.2";
    sim.after("upgrade c1", () => sim.inject("powerOff", "w2"));
    expect((await sim.up()).remedies).toContainEqual({ action: "pause", hostnames: ["w2"] });
    sim.stack.node("w2").paused = true;
    await expectSuccess(sim);
  });
});

test("a release's halt does not take a worker's outstanding kubelet upgrade for a fix", async () => {
  const { sim } = await createCluster();
  sim.stack.node("w2").paused = true;
  sim.stack.kubernetesVersion = "v1.35.2";
  expect((await sim.up()).outcome).toBe("succeeded");
  declareChart(sim, "dns", "silent");
  await expectStop(sim);
  sim.stack.node("w2").paused = false;
  expect((await sim.preview()).shown.halt).toEqual({ heldBack: ["w2"] });
  expect((await expectStop(sim)).changes).toEqual([]);
});
