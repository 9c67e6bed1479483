/** A change of a plain Kubernetes object is verified like that of a release. */

import { describe, expect, test } from "vitest";
import { beginObjects } from "../../../lib/rollout/actions/objects.ts";
import { plan } from "../../../lib/rollout/plan/plan.ts";
import type { EditedObject } from "../../../lib/rollout/plan/sources.ts";
import type { LoadBalancer } from "../model/load-balancers.ts";
import type { Simulation } from "../simulation.ts";
import { answerOf } from "../support/decisions.ts";
import { recordCalls, smallCluster } from "../support/helpers.ts";
import { planRun } from "../support/plan-run.ts";
import { addReleases, declareChart } from "../support/releases.ts";

const corefile = "ConfigMap/apps/corefile";
const path = "/api/v1/namespaces/apps/configmaps/corefile";

/** A cluster whose DNS is down while the ConfigMap `corefile` says "typo". */
async function clusterWithCorefile(text?: string) {
  const sim = await smallCluster();
  const { manifests, probePods } = sim.cluster;
  const put = (zone: string) => manifests.objects.set(path, { metadata: {}, data: { zone } });
  if (text) put(text);
  probePods.hasDns = () => manifests.objects.get(path)?.data.zone !== "typo";
  return { sim, edit: (zone: string) => write(sim, [corefile], () => put(zone)) };
}

/** Plays Pulumi's hook and its provider. The run then ends, as if it was killed before `finish`. */
async function write(sim: Simulation, names: readonly string[], change: () => unknown) {
  const run = await sim.command(async (context) => {
    await beginObjects(context, sim.stack.declare(), names);
    change();
    sim.cluster.reconcile();
  });
  expect(run.outcome, run.error).toBe("succeeded");
}

async function expectSuccess(sim: Simulation, allow?: string[]) {
  const run = await sim.up({ allow });
  expect([run.outcome, sim.cluster.baseline], run.error).toEqual(["succeeded", undefined]);
  return run;
}

async function expectStop(sim: Simulation, code: string) {
  const run = await sim.up();
  expect(run.stops, run.error).toMatchObject([{ code }]);
  return { ...run, text: run.error.replace(/\s+/g, " ") };
}

const orderWith = (sim: Simulation, editedObjects: readonly EditedObject[]) =>
  answerOf(sim, async (context) => {
    const planned = await planRun(context, sim.stack.declare(), "preview");
    return plan({ ...planned, editedObjects }).work.releaseOrder;
  });

test("a harmless edit passes without a warning", async () => {
  const { sim, edit } = await clusterWithCorefile("good");
  await edit("better");
  const { steps, log } = await expectSuccess(sim);
  expect(steps).toContain("finish");
  expect(log.join()).not.toContain("warning");
});

test("an edit that breaks DNS fails every run until it is undone", async () => {
  const { sim, edit } = await clusterWithCorefile("good");
  await edit("typo");
  const { text } = await expectStop(sim, "halted");
  expect(text).toContain(`after the change of ${corefile}`);
  expect(text).toContain(`undo your edit of ${corefile}`);
  expect(text).not.toContain("kubectl");
  await expectStop(sim, "halted");
  await edit("good");
  await expectSuccess(sim);
});

test("a new object that does damage has to be deleted, and the error says how", async () => {
  const { sim, edit } = await clusterWithCorefile();
  await edit("typo");
  expect((await expectStop(sim, "halted")).text).toContain(
    "kubectl -n apps delete configmap/corefile",
  );
  sim.cluster.manifests.objects.delete(path);
  await expectSuccess(sim);
});

test("a new CRD is deleted after its objects, whose kind kubectl has to know", async () => {
  const { sim, edit } = await clusterWithCorefile();
  const definition =
    "CustomResourceDefinition.apiextensions.k8s.io/httproutes.gateway.networking.k8s.io";
  await write(sim, [definition, "HTTPRoute.gateway.networking.k8s.io/apps/first"], () => {});
  await edit("typo");
  const { text } = await expectStop(sim, "halted");
  expect(text).toMatch(/delete httproute\S+ configmap\/corefile kubectl delete customresourcedef/);
  expect(text).not.toContain("previous content");
});

test("the advice for an object that existed before does not rely on removing its file", async () => {
  const { sim, edit } = await clusterWithCorefile("good");
  await edit("typo");
  expect((await expectStop(sim, "halted")).text).toContain("declare the previous content");
});

test("a later object does not hide the damage of an earlier one, and starts no test pod", async () => {
  const { sim, edit } = await clusterWithCorefile("good");
  await edit("typo");
  const calls = recordCalls(sim, /^(POST|PUT)/);
  const names = Array.from({ length: 50 }, (_, index) => `ConfigMap/apps/other-${index}`);
  await write(sim, names, () => {});
  expect(calls).toHaveLength(1);
  await expectStop(sim, "halted");
});

test("a cluster without DNS gets the object that repairs it", async () => {
  const { sim, edit } = await clusterWithCorefile("typo");
  await edit("good");
  await expectSuccess(sim);
});

test("an edit that no probe can pass is not verified, but its undo needs no test", async () => {
  const { sim, edit } = await clusterWithCorefile("good");
  sim.cluster.probePods.hasDns = () => false;
  await edit("better");
  await expectStop(sim, "untested");
  await edit("best");
  await expectStop(sim, "untested");
  await edit("good");
  await expectSuccess(sim);
});

test("an edit that breaks an app fails the run, and the first advice is to undo it", async () => {
  const { sim } = await clusterWithCorefile("good");
  const app = sim.cluster.workloads.add("Deployment", "shop", { replicas: 2 });
  sim.wait(60);
  await write(sim, [corefile], () => {
    app.badVersion = app.version;
  });
  const { text, remedies } = await expectStop(sim, "halted");
  expect(text).toContain("Deployment apps/shop");
  expect(remedies[0]).toMatchObject({ action: "go-back", releases: [corefile] });
});

test("while test pods are refused, an object is written, but a release is not", async () => {
  const { sim, edit } = await clusterWithCorefile("good");
  addReleases(sim);
  sim.cluster.probePods.areRefused = true;
  await edit("better");
  declareChart(sim, "dns", "harmless");
  expect((await expectStop(sim, "untestable")).changes).toEqual([]);
});

test.each(["an object", "a release"])(
  "while every node is paused, %s is not changed",
  async (kind) => {
    const { sim, edit } = await clusterWithCorefile("good");
    addReleases(sim);
    for (const hostname of ["c1", "w1"]) sim.stack.node(hostname).paused = true;
    if (kind === "an object") {
      await expect(edit("typo")).rejects.toThrow("every node is paused");
      return;
    }
    declareChart(sim, "cilium", "silent");
    const { changes, remedies } = await expectStop(sim, "untestable");
    expect([changes, remedies]).toMatchObject([
      [],
      [{ action: "unpause" }, { names: ["untested/paused"] }],
    ]);
    declareChart(sim, "cilium", "harmless");
    expect((await sim.up({ allow: ["untested/paused"] })).outcome).toBe("succeeded");
  },
);

test("a workload among the objects has to be rolled out", async () => {
  const { sim } = await clusterWithCorefile();
  const app = sim.cluster.workloads.add("DaemonSet", "plain", { rolls: true, badVersion: 2 });
  sim.wait(60);
  const name = "DaemonSet.apps/apps/plain";
  await write(sim, [name], () => app.version++);
  expect((await expectStop(sim, "release-not-ready")).text).toContain(
    `${name} has not become ready`,
  );
  await write(sim, [name], () => app.version--);
  await expectSuccess(sim);
});

describe("with an edit of the nodes", () => {
  test("an object's damage stops the run before any node changes", async () => {
    const { sim, edit } = await clusterWithCorefile("good");
    await edit("typo");
    sim.stack.patch("kubelet");
    const { changes, text } = await expectStop(sim, "halted");
    expect(changes).toEqual([]);
    expect(text).toContain(`after the change of ${corefile}`);
  });

  test("the object's undo precedes the nodes", async () => {
    const { sim, edit } = await clusterWithCorefile("good");
    await edit("typo");
    await expectStop(sim, "halted");
    sim.stack.patch("kubelet");
    expect(await orderWith(sim, [])).toBe("after nodes");
    expect(await orderWith(sim, [{ name: corefile }])).toBe("before nodes");
    await edit("good");
    await expectSuccess(sim);
  });

  test("an object that waits for a failed release does not delay a node's fix", async () => {
    const sim = await smallCluster();
    addReleases(sim);
    declareChart(sim, "dns", "crashing");
    await sim.up();
    sim.stack.patch("kubelet");
    expect(await orderWith(sim, [{ name: corefile, release: "apps/dns" }])).toBe("after nodes");
    expect(await orderWith(sim, [{ name: corefile }])).toBe("before nodes");
  });
});

describe("a new LoadBalancer Service without an address", () => {
  const service = (name: string, ip?: string): LoadBalancer => ({
    name,
    ip,
    answers: () => true,
    hasReadyPod: () => true,
  });

  async function afterCreation(others: LoadBalancer[], age = 0) {
    const sim = await smallCluster();
    addReleases(sim);
    sim.cluster.loadBalancers.push(...others);
    const created = { ...service("web"), release: "dns" };
    Object.assign(sim.stack.releases[1] as object, {
      edit: () => {
        created.createdAt = sim.cluster.scheduler.now - age;
        sim.cluster.loadBalancers.push(created);
      },
    });
    return { sim, created };
  }

  test("fails every run until it has one, if another Service has an address", async () => {
    const { sim, created } = await afterCreation([service("old", "192.0.2.1")]);
    expect((await expectStop(sim, "release-not-ready")).text).toContain("has got no address");
    await expectStop(sim, "release-not-ready");
    created.ip = "192.0.2.2";
    await expectSuccess(sim);
  });

  test("can be accepted with the printed override", async () => {
    const { sim } = await afterCreation([service("old", "192.0.2.1")]);
    expect((await expectStop(sim, "release-not-ready")).text).toContain("service/apps/web");
    await expectSuccess(sim, ["service/apps/web"]);
  });

  test.each([
    ["no Service has an address", [], 0],
    ["it is older than the rollout", [service("old", "192.0.2.1")], 3600],
  ])("causes only a warning if %s", async (_, others, age) => {
    const { sim } = await afterCreation(others, age);
    expect((await expectSuccess(sim)).log.join()).toContain("has got no address");
  });
});
