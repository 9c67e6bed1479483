/** A run succeeds only if traffic gets out of the cluster, and into it, as it did before. */

import { describe, expect, test } from "vitest";
import type { LoadBalancer } from "../model/load-balancers.ts";
import { charts } from "../model/releases.ts";
import type { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  previewText,
  recordCalls,
  rewriteApi,
  smallCluster,
} from "../support/helpers.ts";
import { addReleases, declareChart } from "../support/releases.ts";
import { defaultTimeouts } from "../support/stack.ts";
import { actionsOf } from "../support/stops.ts";
import type { RunResult } from "../support/user.ts";

const warningsOf = ({ log }: RunResult) => log.filter((line) => line.includes("warning"));
const isUpgraded = (sim: Simulation, hostname: string) =>
  sim.machine(hostname).image.talosVersion !== "v1.14.1";

async function withUpgrade() {
  const sim = await smallCluster({ workers: 2, stack: defaultTimeouts });
  sim.stack.talosVersion = "v1.14.2";
  return sim;
}

/** Declares an edit of Cilium after which all pods are Ready. */
async function withCiliumEdit() {
  const sim = await smallCluster();
  const { agents } = addReleases(sim);
  declareChart(sim, "cilium", "harmless");
  return { sim, isOriginal: () => agents.version === charts.original };
}

async function expectHaltUntilUndone(sim: Simulation, fact: string) {
  const run = await sim.up();
  expectFailed(run, ["halted", fact]);
  expect(actionsOf(run)[0]).toBe("go-back");
  expectFailed(await sim.up(), ["halted", fact]);
  declareChart(sim, "cilium", "original");
  await converge(sim);
}

describe("traffic out", () => {
  test("fails the edit of a release that cuts it off", async () => {
    const { sim, isOriginal } = await withCiliumEdit();
    sim.cluster.probePods.hasEgress = isOriginal;
    await expectHaltUntilUndone(sim, "cannot reach registry.k8s.io:443, although the node can");
  });

  test("rolls back a config that cuts it off", async () => {
    const sim = await smallCluster();
    sim.cluster.probePods.hasEgress = ({ active }) => !active?.text.includes("max-pods");
    sim.stack.patch("kubelet");
    expectFailed(await sim.up(), ["rolled-back", { override: "node/c1/egress" }]);
  });

  test.each([{ isOutsideUp: false }, { hasEgress: () => false }])(
    "causes no warning where it never worked: %o",
    async (network) => {
      const sim = await withUpgrade();
      sim.stack.kubernetesVersion = "v1.35.2";
      Object.assign(sim.cluster.probePods, network);
      const run = await converge(sim);
      expect(warningsOf(run)).toEqual([]);
      expect(run.log.filter((line) => line.includes("check egress"))).toHaveLength(3);
    },
  );

  test.each([
    ["upgrade w1", withUpgrade],
    ["helm", async () => (await withCiliumEdit()).sim],
  ])("advises no revert first if the host goes down after %s", async (call, arrange) => {
    const sim = await arrange();
    sim.after(call, () => Object.assign(sim.cluster.probePods, { isOutsideUp: false }));
    const run = await sim.up();
    expectFailed(run, /the cause may be outside the cluster/);
    expect(actionsOf(run)[0]).not.toBe("go-back");
    sim.cluster.probePods.isOutsideUp = true;
    await converge(sim);
  });

  test("is not tested outside PHOEBE_PROBE_SUBNET", async () => {
    const { sim, isOriginal } = await withCiliumEdit();
    sim.cluster.probePods.hasEgress = isOriginal;
    await converge(sim, { probeSubnet: "172.16.0.0/16" });
  });
});

test("an edit that cuts pods off from the outside fails behind a mirror on localhost", async () => {
  const mirrors = { "*": { endpoints: ["http://localhost:5000"] } };
  const sim = await smallCluster({ patches: [{ machine: { registries: { mirrors } } }] });
  const { agents } = addReleases(sim);
  declareChart(sim, "cilium", "harmless");
  sim.cluster.probePods.hasEgress = () => agents.version === charts.original;
  await expectHaltUntilUndone(sim, "cannot reach registry.k8s.io:443");
});

describe.each(["198.51.100.9", "localhost"])("with only a registry mirror at %s", (host) => {
  async function withMirror() {
    const mirror = { endpoints: [`http://${host}:5000`], skipFallback: true };
    const mirrors = { "registry.k8s.io": mirror };
    const sim = await smallCluster({ patches: [{ machine: { registries: { mirrors } } }] });
    const { agents } = addReleases(sim);
    declareChart(sim, "cilium", "harmless");
    return { sim, isOriginal: () => agents.version === charts.original };
  }

  test("an edit fails if external names no longer resolve", async () => {
    const { sim, isOriginal } = await withMirror();
    sim.cluster.probePods.resolvesOutside = isOriginal;
    await expectHaltUntilUndone(sim, "cannot resolve registry.k8s.io, although the node can");
  });

  test("external names that never resolved cause no warning, and no pause", async () => {
    const [online, airGapped] = [await withMirror(), await withMirror()];
    airGapped.sim.cluster.probePods.resolvesOutside = () => false;
    const run = await converge(airGapped.sim);
    expect(warningsOf(run)).toEqual([]);
    expect(run.seconds).toBeLessThan((await converge(online.sim)).seconds + 10);
  });
});

describe("the port of NTS", () => {
  const usesNts = { machine: { time: { servers: ["nts.example"] } } };

  test.each([
    [true, "succeeded"],
    [false, "failed"],
  ])("is open (%s) after an edit that leads to NTS, which has %s", async (isOpen, outcome) => {
    const sim = await smallCluster();
    sim.cluster.probePods.isNtsOpen = isOpen;
    sim.stack.patch(usesNts);
    const run = await sim.up();
    expect(run.outcome).toBe(outcome);
    if (!isOpen) expectFailed(run, ["rolled-back", "the TCP port 4460"]);
  });

  test("causes only a warning if it was never open", async () => {
    const sim = await smallCluster({ patches: [usesNts] });
    sim.cluster.probePods.isNtsOpen = false;
    sim.stack.patch("kubelet");
    expect(warningsOf(await converge(sim)).join()).toContain("time-server");
  });
});

test("an edit is rolled back if short names no longer resolve", async () => {
  const sim = await smallCluster();
  sim.stack.patch({ machine: { kubelet: { extraConfig: { clusterDomain: "home.internal" } } } });
  expectFailed(await sim.up(), ["rolled-back", "cannot resolve short names"]);
});

describe("a LoadBalancer Service", () => {
  function addGateway({ cluster }: Simulation, fields: Partial<LoadBalancer> = {}) {
    const healthy = { answers: () => true, hasReadyPod: () => true };
    const service: LoadBalancer = { name: "gateway", ip: "192.0.2.200", ...healthy, ...fields };
    cluster.loadBalancers.push(service);
    return service;
  }

  test.each([
    ["answers", "no longer answers this computer at 192.0.2.200:80"],
    ["isAnnounced", "has lost Cilium's L2 announcement"],
  ])("fails the edit of a release after which `%s` is false", async (field, fact) => {
    const { sim, isOriginal } = await withCiliumEdit();
    addGateway(sim, { [field]: isOriginal });
    await expectHaltUntilUndone(sim, fact);
  });

  test("fails an edit that closes one of its ports", async () => {
    const { sim, isOriginal } = await withCiliumEdit();
    const ports = [22, 25, 53, 80, 443];
    addGateway(sim, { ports, answers: (port) => port !== 443 || isOriginal() });
    await expectHaltUntilUndone(sim, "no longer answers this computer at 192.0.2.200:443");
  });

  test("may have a port that has never answered", async () => {
    const { sim } = await withCiliumEdit();
    addGateway(sim, { ports: [80, 443], answers: (port) => port === 80 });
    expect(warningsOf(await converge(sim))).toEqual([]);
  });

  test.each([
    [true, "succeeded"],
    [false, "failed"],
  ])("needs one open port at a new address: %s, %s", async (isOpen, outcome) => {
    const { sim } = await withCiliumEdit();
    const service = addGateway(sim, { ports: [80, 443] });
    const answers = (port: number) => isOpen && port === 80;
    sim.after("helm", () => Object.assign(service, { ip: "192.0.2.201", answers }));
    expect((await sim.up()).outcome).toBe(outcome);
  });

  test("fails a run in which it loses its address, until that is accepted", async () => {
    const { sim } = await withCiliumEdit();
    const service = addGateway(sim);
    sim.after("helm", () => Object.assign(service, { ip: undefined }));
    expectFailed(await sim.up(), ["halted", { override: "service/apps/gateway" }]);
    await converge(sim, { allow: ["service/apps/gateway"] });
  });

  test("halts an upgrade before the next node, and lets the revert pass", async () => {
    const sim = await withUpgrade();
    addGateway(sim, { answers: () => !isUpgraded(sim, "w1") });
    const run = await sim.up();
    expectFailed(run, ["halted", "Service apps/gateway"]);
    expect(disruptionsOf(run)).not.toContain("drain w2");
    expect(await previewText(sim)).toContain("Service apps/gateway");
    sim.stack.talosVersion = "v1.14.1";
    await converge(sim, { allow: ["downgrade/v1.14.2"] });
  });

  test("does not blame an upgrade first if it needs a local pod", async () => {
    const sim = await withUpgrade();
    addGateway(sim, { isLocal: true, answers: () => !isUpgraded(sim, "w1") });
    expect(actionsOf(await sim.up())[0]).toBe("fix");
  });

  test.each<[string, object, Partial<LoadBalancer>]>([
    ["no other answers either", { because: "this computer" }, { answers: () => false }],
    ["another still answers", { action: "go-back" }, {}],
    [
      "another is no longer announced",
      { action: "go-back" },
      { answers: () => false, isAnnounced: () => false },
    ],
  ])("that is silent in a resumed upgrade, while %s, first gets %j", async (_, first, ofOther) => {
    const sim = await withUpgrade();
    const gateway = addGateway(sim);
    const other = addGateway(sim, { name: "mqtt", ip: "192.0.2.201", isAnnounced: () => true });
    sim.after("upgrade w1", () => sim.kill());
    await sim.up();
    gateway.answers = () => false;
    Object.assign(other, ofOther);
    const run = await sim.up();
    expectFailed(run, ["halted", "Service apps/gateway"]);
    expect(run.remedies[0]).toMatchObject(first);
    expect(actionsOf(run)).toContain("go-back");
    for (const each of [gateway, other])
      Object.assign(each, { answers: () => true, isAnnounced: () => true });
    await converge(sim);
  });

  describe("whose app is updated beside a release", () => {
    async function listeningAfter(seconds: number, { restarts = true } = {}) {
      const { sim } = await withCiliumEdit();
      Object.assign(sim.stack, defaultTimeouts);
      const { scheduler, workloads } = sim.cluster;
      const app = workloads.add("Deployment", "wiki", { startSeconds: 1 });
      const service = addGateway(sim, { name: "wiki" });
      sim.wait(7200);
      sim.after("helm", () => {
        const listensAt = scheduler.now + seconds;
        service.answers = () => scheduler.now > listensAt;
        if (restarts) app.version++;
      });
      return sim;
    }

    test("is waited for while a pod without probes may be starting", async () => {
      await converge(await listeningAfter(420));
    });

    test("that never answers gets the advice to wait only once", async () => {
      const sim = await listeningAfter(Infinity);
      expect(actionsOf(await sim.up()).slice(0, 2)).toEqual(["wait", "go-back"]);
      expect(actionsOf(await sim.up())[0]).toBe("go-back");
    });

    test("halts early if its pod has not restarted", async () => {
      const sim = await listeningAfter(420, { restarts: false });
      expect(actionsOf(await sim.up())[0]).toBe("go-back");
    });

    test("halts early if its pod has passed a readiness probe", async () => {
      const sim = await listeningAfter(420);
      rewriteApi(/apps\/pods$/, (answer) => {
        for (const { spec } of answer.items) spec.containers = [{ readinessProbe: {} }];
        return answer;
      });
      expect(actionsOf(await sim.up())[0]).toBe("go-back");
    });
  });

  test.each(["is deleted", "has no Ready pod", "is slow to listen"])(
    "is no regression if it %s",
    async (event) => {
      const sim = await withUpgrade();
      const service = addGateway(sim);
      const { scheduler } = sim.cluster;
      sim.after("upgrade w1", () => {
        const listensAt = event === "is slow to listen" ? scheduler.now + 400 : Infinity;
        service.answers = () => scheduler.now > listensAt;
        service.hasReadyPod = () => event !== "has no Ready pod";
        if (event === "is deleted") sim.cluster.loadBalancers = [];
      });
      expect(warningsOf(await converge(sim))).toEqual([]);
    },
  );

  test("is reported as skipped if it never answered", async () => {
    const sim = await withUpgrade();
    addGateway(sim, { answers: () => false });
    expect(warningsOf(await converge(sim)).join()).toContain("apps/gateway");
  });

  test.each([
    ["127.0.0.1", {}],
    ["169.254.169.254", {}],
    ["192.0.2.200", { probeSubnet: "192.0.2.0/25" }],
    ["192.0.2.200", { allow: ["service/apps/gateway"] }],
  ])("is not contacted at %s with %j", async (ip, overrides) => {
    const sim = await withUpgrade();
    addGateway(sim, { ip });
    const calls = recordCalls(sim, /^canConnect.*:80$/);
    await converge(sim, overrides);
    expect(calls).toEqual([]);
  });
});
