/** The plan of an upgrade from Talos 1.13 to 1.14, and the ways back from that upgrade. */

import { describe, expect, test } from "vitest";
import { parseAllDocuments } from "yaml";
import { type Setup, Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  expectStopped,
  previewText,
  recordCalls,
  rewriteEtcdStatus,
  rewriteTalos,
  upgradedBy,
} from "../support/helpers.ts";
import { actionsOf } from "../support/stops.ts";

const [older, newer] = ["v1.13.9", "v1.14.1"];
const back = { allow: [`downgrade/${newer}`] };

const createCluster = (setup?: Setup) =>
  Simulation.running({
    controlPlane: 3,
    workers: 2,
    ...setup,
    stack: { talosVersion: older, ...setup?.stack },
  });

/** Runs an upgrade that breaks a driver on one node, and undoes the edit. */
async function haltAt(hostname: string, setup?: Setup, kubernetesVersion?: string) {
  const sim = await createCluster(setup);
  sim.cluster.workloads.add("DaemonSet", "driver", {
    failsOn: (each) => each.hostname === hostname && each.image.talosVersion === newer,
  });
  sim.wait(60);
  Object.assign(sim.stack, { talosVersion: newer }, kubernetesVersion && { kubernetesVersion });
  const halt = await sim.up();
  expectFailed(halt, ["halted"]);
  sim.stack.talosVersion = older;
  return { sim, halt, advice: halt.error.replace(/\s+/g, " ") };
}

describe("a control plane node", () => {
  test.each([
    ["c1", ["c1"]],
    ["c2", ["c2", "c1"]],
  ])("goes back after a halt at %s", async (hostname, order) => {
    const { sim, advice } = await haltAt(hostname);
    expect(advice).toContain(`was ${older}), and run: PHOEBE_ALLOW=downgrade/${newer} pulumi up`);
    expectStopped(await sim.up(), ["blocked", { override: `downgrade/${newer}` }]);
    expect(upgradedBy(await converge(sim, back))).toEqual(order);
  });

  test("goes back if its new etcd does not start, because the others answer", async () => {
    const sim = await createCluster();
    sim.stack.talosVersion = newer;
    let heal = () => {};
    sim.after("upgrade c3", () => {
      heal = sim.inject("etcdDown", "c3");
    });
    expect(actionsOf(await sim.up())).toContain("go-back");
    sim.after("upgrade c3", () => sim.later(20, heal));
    sim.stack.talosVersion = older;
    expect(upgradedBy(await converge(sim, back))).toEqual(["c3", "c2", "c1"]);
  });

  test.each([1, 3])("stays once all %i members have run the new etcd", async (controlPlane) => {
    const { sim, halt } = await haltAt(`c${controlPlane}`, { controlPlane });
    expect(actionsOf(halt)).not.toContain("go-back");
    expectStopped(await sim.up(back), ["blocked", "[etcd-downgrade] c1"]);
  });

  test("is downgraded in a second run if the previous config does not repair the node", async () => {
    const sim = await createCluster();
    sim.stack.node("c1").talosVersion = newer;
    sim.stack.patch("etcFile", "c1");
    await converge(sim);
    const heal = sim.inject("kubeletDown", "c1");
    sim.wait(600);
    sim.stack.node("c1").talosVersion = undefined;
    sim.stack.revert("etcFile");
    expectFailed(await sim.up(back), "To downgrade it, run this again");
    sim.after("upgrade c1", heal);
    await converge(sim, back);
  });

  test("stays while etcd does not answer", async () => {
    const { sim } = await haltAt("c1");
    for (const hostname of ["c1", "c2", "c3"]) {
      sim.machine(hostname).etcdDownCause = "other";
      sim.inject("etcdDown", hostname);
    }
    sim.wait(60);
    const run = await sim.up(back);
    expect(run.error).toMatch(
      /etcd does not answer.* for c1 in phoebe:nodes.*second talosctl rollback/s,
    );
    expect(run.changes).toEqual([]);
  });

  test.each(["drain c1", "install c1"])(
    "is not rebooted if etcd moves on after %s",
    async (call) => {
      const { sim } = await haltAt("c1");
      sim.after(call, () => {
        sim.cluster.etcdDataMinor = 7;
      });
      const run = await sim.up(back);
      expectFailed(run, ["blocked", "etcd has converted its data"]);
      expect(upgradedBy(run)).toEqual([]);
    },
  );
});

describe("a Talos whose etcd phoebe does not know", () => {
  const [from, to] = ["v1.40.2", "v1.41.0"];
  const allow = [`downgrade/${to}`];
  const unknown = "does not know which etcd the node would get";

  async function haltUnknownAt(hostname: string) {
    const stack = {
      talosVersion: from,
      allow: ["check/unknown-talos/v1.40", "check/unknown-talos/v1.41"],
    };
    const sim = await createCluster({ workers: 0, stack });
    sim.cluster.workloads.add("DaemonSet", "driver", {
      failsOn: (each) => each.hostname === hostname && each.image.talosVersion === to,
    });
    sim.wait(60);
    sim.stack.talosVersion = to;
    const plan = await previewText(sim);
    const advice = actionsOf(await sim.up());
    sim.stack.talosVersion = from;
    return { sim, plan, advice };
  }

  test("can be gone back to while a member works on it", async () => {
    const { sim, advice } = await haltUnknownAt("c2");
    expect(advice).toContain("go-back");
    expect(upgradedBy(await converge(sim, { allow }))).toEqual(["c2", "c1"]);
  });

  test("is refused as unknown once no member runs it, as the plan has said", async () => {
    const { sim, plan, advice } = await haltUnknownAt("c3");
    expect(plan).toContain("does not know whether etcd converts its data");
    expect(advice).not.toContain("go-back");
    expectStopped(await sim.up({ allow }), ["blocked", unknown]);
  });

  test.each<[string, (sim: Simulation) => unknown]>([
    ["is down", (sim) => sim.inject("etcdDown", "c3")],
    [
      "has an older format",
      (sim) => rewriteEtcdStatus(sim.machine("c3"), { storageVersion: "3.6.0" }),
    ],
    [
      "has its own image",
      () =>
        rewriteTalos("systemState", (each) =>
          each.talosVersion === from ? { ...each, active: withEtcdImage(each.active) } : each,
        ),
    ],
  ])("is not proven by a member whose etcd %s", async (_, arrange) => {
    const { sim } = await haltUnknownAt("c2");
    arrange(sim);
    sim.wait(60);
    sim.stack.allow = allow;
    expect(await previewText(sim)).toContain(unknown);
  });

  function withEtcdImage(config: string): string {
    const documents = parseAllDocuments(config);
    documents[0]?.setIn(["cluster", "etcd", "image"], "example/etcd:custom");
    return documents.join("");
  }
});

describe("a worker", () => {
  test("goes back by the printed advice, although the control plane stays", async () => {
    const { sim, advice } = await haltAt("w1");
    expect(advice).toContain(`set talosVersion: ${newer} for c1, c2, c3 in phoebe:nodes, and run`);
    for (const hostname of ["c1", "c2", "c3"]) sim.stack.node(hostname).talosVersion = newer;
    expect(upgradedBy(await converge(sim, back))).toEqual(["w1"]);
    expect(sim.cluster.baseline).toBeUndefined();
  });

  test("goes back by a plain revert, whose advice does not upgrade it again", async () => {
    const { sim } = await haltAt("w1");
    const run = await sim.up(back);
    expect([upgradedBy(run), actionsOf(run)]).toEqual([["w1"], ["pin-version"]]);
  });

  test("is not advised to go back to a Talos that lacks the new Kubernetes", async () => {
    const { advice } = await haltAt("w1", { stack: { kubernetesVersion: "v1.36.0" } }, "v1.37.0");
    expect(advice).not.toContain("downgrade/");
  });

  async function withNewerDocument() {
    const sim = await createCluster();
    sim.stack.node("w1").talosVersion = newer;
    sim.stack.patch("etcFile", "w1");
    await converge(sim);
    sim.stack.node("w1").talosVersion = undefined;
    return sim;
  }

  test("loses a newer document before it goes back", async () => {
    const sim = await withNewerDocument();
    sim.stack.revert("etcFile");
    expect(upgradedBy(await converge(sim, back))).toEqual(["w1"]);
  });

  test("keeps running if the older installer rejects its config", async () => {
    const sim = await withNewerDocument();
    const run = await sim.up(back);
    expectFailed(run, ["not-installed", "not registered"]);
    expect([upgradedBy(run), sim.isCordoned("w1")]).toEqual([[], false]);
  });

  test("does not go back two minor versions", async () => {
    const sim = await createCluster({ stack: { talosVersion: "v1.15.0" } });
    sim.stack.talosVersion = older;
    expectStopped(await sim.up({ allow: ["downgrade/v1.15.0"] }), { check: "talos-upgrade-path" });
  });
});

describe("the plan", () => {
  test("marks the steps that cannot be undone, and suggests a worker first", async () => {
    const sim = await createCluster();
    Object.assign(sim.stack, { talosVersion: newer, kubernetesVersion: "v1.36.0" });
    const text = await previewText(sim);
    expect(text).toMatch(/^c3 +Talos.*\n.*no way back to Talos 1.13.*\n.*entry of w1/m);
    expect(text).toMatch(/^Kubernetes.*\n.*no way back to Kubernetes 1.35/m);
  });

  test("suggests no worker after one has been tried", async () => {
    const sim = await createCluster();
    sim.stack.node("w2").talosVersion = newer;
    expect((await converge(sim)).plan?.shown.noWayBack).toBeUndefined();
    sim.stack.talosVersion = newer;
    expect((await sim.preview()).shown.noWayBack).toMatchObject({
      hostname: "c3",
      canary: undefined,
    });
  });

  test("says that a Kubernetes which needs the new Talos binds the workers too", async () => {
    const sim = await createCluster({ stack: { kubernetesVersion: "v1.36.0" } });
    Object.assign(sim.stack, { talosVersion: newer, kubernetesVersion: "v1.37.0" });
    expect(await previewText(sim)).toContain("no worker can go back either");
  });

  test("says that such a Kubernetes binds all nodes, even if etcd keeps its version", async () => {
    const sim = await createCluster({
      stack: { talosVersion: "v1.12.6", kubernetesVersion: "v1.35.1" },
    });
    sim.stack.talosVersion = older;
    expect((await sim.preview()).shown.noWayBack).toBeUndefined();
    sim.stack.kubernetesVersion = "v1.36.0";
    expect(await previewText(sim)).toContain("no node can go back to Talos 1.12");
  });

  test("marks nothing while a member is paused and off", async () => {
    const sim = await createCluster();
    sim.inject("unreachable", "c3");
    sim.stack.node("c3").paused = true;
    sim.stack.talosVersion = newer;
    expect((await sim.preview()).shown.noWayBack).toBeUndefined();
  });

  test("marks nothing for a patch, or while a member stays behind", async () => {
    const sim = await createCluster();
    Object.assign(sim.stack, { talosVersion: "v1.13.10", kubernetesVersion: "v1.35.2" });
    sim.stack.node("c1").talosVersion = newer;
    expect(await previewText(sim)).not.toContain("no way back");
  });
});

describe("a document that only the newer Talos knows", () => {
  test("is refused before any change if a node stays behind", async () => {
    const sim = await createCluster();
    sim.stack.talosVersion = newer;
    sim.stack.node("w2").talosVersion = older;
    sim.stack.patch("etcFile");
    expect((await sim.preview()).prevented.refusals).toMatchObject([{ hostnames: ["w2"] }]);
    expectStopped(await sim.up(), { check: "rejected-config" });
    sim.stack.node("w2").talosVersion = undefined;
    await converge(sim);
  });

  test("is not offered to a node in try mode, whose revert a dry run would cancel", async () => {
    const sim = await createCluster({ controlPlane: 1, workers: 1 });
    sim.stack.patch("network");
    sim.after("applyConfig c1 try", () => sim.kill());
    await sim.up();
    sim.stack.patch("etcFile");
    const calls = recordCalls(sim, /^validateConfig/);
    await sim.preview();
    expect(calls).toEqual(["validateConfig w1"]);
  });
});

describe("while every API server is down", () => {
  async function withOutage() {
    const sim = await createCluster({ controlPlane: 1 });
    const heal = sim.inject("kubeletDown", "c1");
    sim.powerCycle("c1");
    sim.wait(600);
    return { sim, heal };
  }

  test("a newer patch version repairs the control plane without an override", async () => {
    const { sim, heal } = await withOutage();
    sim.after("upgrade c1", heal);
    sim.stack.talosVersion = "v1.13.10";
    expect(upgradedBy(await converge(sim))).toEqual(["c1", "w1", "w2"]);
  });

  test("a new minor version waits for the API", async () => {
    const { sim } = await withOutage();
    sim.stack.talosVersion = newer;
    expectStopped(await sim.up(), ["api-unavailable"]);
  });
});
