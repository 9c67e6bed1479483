/** An edit of the name servers that pods get is finished when CoreDNS has it. */

import { describe, expect, test } from "vitest";
import type { Patch } from "../model/machine-config.ts";
import type { AppOptions } from "../model/workloads.ts";
import { type Setup, Simulation } from "../simulation.ts";
import {
  converge,
  expectFailed,
  killAtEveryCall,
  killUpAfter,
  previewText,
} from "../support/helpers.ts";
import { sampleOf } from "../support/sample.ts";
import type { RunResult } from "../support/user.ts";

const controlPlaneTaint = "node-role.kubernetes.io/control-plane";
const [oldServer, newServer] = ["192.0.2.1", "192.0.2.2"];

const resolver = (forwardKubeDNSToHost: boolean, server = oldServer): Patch => ({
  machine: {
    features: { hostDNS: { enabled: true, forwardKubeDNSToHost } },
    network: { nameservers: [server] },
  },
});
const [forwarding, direct] = [resolver(true), resolver(false)];

function declare(sim: Simulation, ...patches: Patch[]): void {
  for (const node of sim.stack.nodes) node.patches = patches;
}

/** A cluster with CoreDNS on its workers, whose stack has been edited from one patch to another. */
async function edited(from: Patch, to: Patch, coreDns: AppOptions = {}, setup: Setup = {}) {
  const sim = await Simulation.running({ controlPlane: 1, workers: 2, patches: [from], ...setup });
  const { dns } = sim.cluster;
  const app = dns.addCoreDns({ on: ["w1", "w2"], ...coreDns });
  declare(sim, to);
  return { sim, dns, app };
}

const serversOf = ({ cluster }: Simulation) => cluster.dns.serving.map((pod) => pod.nodeServers[0]);
const removalsIn = ({ changes }: RunResult) => changes.filter((each) => each.endsWith(" coredns"));

describe("CoreDNS gets the edit in the same run", () => {
  const seeds = sampleOf([1, 2, 3], 3);
  test.each(seeds)("if forwarding to the host is switched off (seed %i)", async (seed) => {
    const { sim } = await edited(forwarding, direct, {}, { seed, workers: 4 });
    expect(await previewText(sim)).toMatch(/CoreDNS pods are replaced/);
    const { changes } = await converge(sim);
    expect(serversOf(sim)).toEqual([oldServer, oldServer]);
    expect(changes.join()).not.toMatch(/(^|,)(reboot|drain)/);
  });

  test("if that repairs pods which cannot reach the host", async () => {
    const { sim, dns } = await edited(forwarding, direct);
    dns.podsReachHost = false;
    await converge(sim);
    expect(dns.broken).toEqual([]);
  });

  test("if the name server changes", async () => {
    const { sim } = await edited(direct, resolver(false, newServer));
    await converge(sim);
    expect(serversOf(sim)).toEqual([newServer, newServer]);
  });

  test("if a document has the edit", async () => {
    const document = (address: string) => ({
      apiVersion: "v1alpha1",
      kind: "ResolverConfig",
      nameservers: [{ address }],
    });
    const { sim } = await edited(document(oldServer), document(newServer));
    await converge(sim);
    expect(serversOf(sim)).toEqual([newServer, newServer]);
  });

  test("on a single node, where one replica always answers", async () => {
    const coreDns = { on: ["c1", "c1"], startSeconds: 40, tolerates: [controlPlaneTaint] };
    const { sim, dns } = await edited(forwarding, direct, coreDns, { workers: 0 });
    let fewest = 2;
    sim.onEveryCall(() => {
      fewest = Math.min(fewest, dns.serving.length);
    });
    await converge(sim);
    expect([fewest, serversOf(sim)]).toEqual([1, [oldServer, oldServer]]);
  });

  test("although a replica on another node has long been unready", async () => {
    const { sim, dns, app } = await edited(forwarding, direct, { replicas: 3, working: 2 });
    await converge(sim);
    expect([dns.broken, sim.cluster.workloads.readyCountOf(app)]).toEqual([[], 2]);
  });

  test("by its reboot, if the edit needs one", async () => {
    const { sim, dns } = await edited(forwarding, direct);
    sim.stack.patch("needsReboot");
    expect(removalsIn(await converge(sim))).toEqual([]);
    expect(dns.broken).toEqual([]);
  });
});

describe("no pod is replaced", () => {
  test("if the host's name server changes, which CoreDNS does not ask itself", async () => {
    const { sim } = await edited(forwarding, resolver(true, newServer));
    expect(removalsIn(await converge(sim))).toEqual([]);
  });

  test("that is not the cluster's DNS", async () => {
    const { sim } = await edited(forwarding, direct);
    sim.cluster.workloads.add("Deployment", "scanner", { podSpec: { dnsPolicy: "Default" } });
    expect((await converge(sim)).changes).not.toContain("evict scanner");
  });

  test("if pods cannot reach the new upstream: the first node is rolled back, without CoreDNS on it", async () => {
    const { sim, dns } = await edited(direct, forwarding);
    dns.podsReachHost = false;
    const run = await sim.up();
    const override = /^node\/c1\/dns-upstream$/;
    expectFailed(run, ["rolled-back", { nodes: ["c1"], fact: "CoreDNS", override }]);
    expect([removalsIn(run), dns.broken]).toEqual([[], []]);
  });
});

test("the override of the upstream's test lets the edit through", async () => {
  const { sim, dns } = await edited(direct, forwarding);
  dns.podsReachHost = false;
  // Such a CoreDNS forwards to servers of its own.
  sim.cluster.probePods.resolvesOutside = (client, spec) =>
    spec.dnsPolicy !== "Default" || dns.resolvesOutside(client, spec);
  await converge(sim, { allow: ["c1", "w1", "w2"].map((each) => `node/${each}/dns-upstream`) });
});

describe("a budget that allows no eviction", () => {
  const single = { replicas: 1, on: ["w1"], budget: { minAvailable: 1 } };

  test("stops the run before the node's change, and its override deletes the pod", async () => {
    const { sim, dns } = await edited(forwarding, direct, single);
    const run = await sim.up();
    expectFailed(run, ["dns-pods-held", { nodes: ["w1"], permanentOverride: "pdb/apps/coredns" }]);
    expect(dns.broken).toEqual([]);

    await converge(sim, { allow: ["pdb/apps/coredns"] });
    expect(serversOf(sim)).toEqual([oldServer]);
  });

  test("from the middle of the change on has the node rolled back", async () => {
    const { sim, dns, app } = await edited(forwarding, direct);
    sim.after("applyConfig w1 try", () => {
      app.budget = { minAvailable: 2 };
    });
    expectFailed(await sim.up(), ["rolled-back", /CoreDNS.*PodDisruptionBudget/]);
    expect(dns.broken).toEqual([]);
  });
});

test("a pod that no node would take again stops the run before the change", async () => {
  const coreDns = { on: ["c1", "c1"], tolerates: [controlPlaneTaint] };
  const { sim } = await edited(forwarding, direct, coreDns, { workers: 0 });
  sim.cluster.patchNode("c1", { spec: { unschedulable: true } });
  const run = await sim.up();
  expectFailed(run, ["dns-pods-held", { instruction: "Uncordon" }]);
  expect(run.changes).toEqual([]);
});

const pinned = { pinnedBy: "nodeSelector" } as const;

test("a rollback replaces the pods that have started with the edit", async () => {
  const { sim, dns } = await edited(direct, forwarding, pinned);
  const w1 = sim.machine("w1");
  const before = w1.active;
  sim.cluster.probePods.hasEgress = (machine) => machine !== w1 || w1.active?.text === before?.text;
  const run = await sim.up();
  expectFailed(run, ["rolled-back", { nodes: ["w1"] }]);
  expect(removalsIn(run)).toHaveLength(2);
  sim.wait(10);
  expect([serversOf(sim), dns.broken]).toEqual([[oldServer, oldServer], []]);
});

describe("after a kill", () => {
  test("at any point, the next run finishes the edit", async () => {
    const kills = await killAtEveryCall(
      async () =>
        (await edited(direct, resolver(false, newServer), { on: ["w1", "w1"] }, { workers: 1 }))
          .sim,
      (sim) => sim.up(),
      async (sim) => {
        await converge(sim);
        sim.wait(10);
        expect(serversOf(sim)).toEqual([newServer, newServer]);
      },
    );
    expect(kills).toBeGreaterThan(10);
  }, 900_000);

  test("a revert of the edit replaces the pod that has got it", async () => {
    const { sim, dns } = await edited(direct, forwarding, pinned);
    await killUpAfter(sim, "POST /api/v1/namespaces/apps/pods/");
    declare(sim, direct);
    await converge(sim);
    expect([serversOf(sim), dns.broken]).toEqual([[oldServer, oldServer], []]);
  });
});
