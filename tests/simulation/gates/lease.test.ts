/**
 * Tests the lease, which is the only lock. The oracle checks in every simulated run that no node
 * changes without it, and that no process takes it from a live holder.
 */
import { describe, expect, test } from "vitest";
import {
  acquireLease,
  assertLeaseNotTaken,
  keepLease,
  readFellowHolders,
  readLeaseHolder,
  renewLease,
} from "../../../lib/rollout/gates/lease.ts";
import { anyApiServer } from "../../../lib/rollout/observe/kubernetes.ts";
import type { PatchName } from "../model/machine-config.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import {
  answerOf,
  type Input,
  ignoreCalls,
  type Outcome,
  outcomeOf,
  rowsOf,
} from "../support/decisions.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  expectSuccess,
  giveLeaseToOtherRun,
  killUpAfter,
  recordAsOtherRun,
  smallCluster,
  throwing,
} from "../support/helpers.ts";
import { sampleOf } from "../support/sample.ts";
import { defaultTimeouts } from "../support/stack.ts";

/** Less than the two minutes after which a lease expires. */
const promptSeconds = 100;

describe("workers with replicated storage", () => {
  const withStorage = (workers: number) =>
    smallCluster({ workers, storage: "longhorn", stack: { maxUnavailableWorkers: workers } });

  test("do not time out while they wait for each other's rebuilds", async () => {
    const sim = await withStorage(4);
    sim.stack.storageTimeoutSeconds = 900;
    sim.cluster.storage.rebuildSeconds = 800;
    sim.stack.patch("needsReboot", "w1", "w2", "w3", "w4");
    expect((await converge(sim)).log.join("\n")).not.toContain("waiting for the lease");
  });

  test("do not get an edit that was rolled back on the first worker", async () => {
    const sim = await withStorage(2);
    sim.stack.patch("haltBoot", "w1", "w2");
    expect(disruptionsOf(await sim.up())).toEqual(["drain w1", "reboot w1", "reboot w1"]);
  });

  test("take turns within a batch if the plan has missed the storage", async () => {
    const sim = await withStorage(2);
    sim.stack.talosVersion = "v1.14.2";
    sim.before((call) => call === "GET /apis", throwing(noAnswer));
    const run = await converge(sim);
    const kinds = disruptionsOf(run).map((change) => change.split(" ")[0]);
    expect(run.plan?.work.workerBatchSize).toBe(2);
    expect(kinds).toEqual(sim.stack.nodes.flatMap(() => ["drain", "upgrade"]));
  });
});

test.each(["c1", "w1"])("a run that is killed at %s is resumed at once", async (hostname) => {
  const sim = await smallCluster({ workers: 3 });
  sim.stack.patch("label");
  sim.after(`applyConfig ${hostname}`, () => sim.kill());
  expect((await sim.up()).outcome).toBe("killed");
  expect((await converge(sim)).seconds).toBeLessThan(promptSeconds);
});

test("a run that has failed does not delay the next", async () => {
  const sim = await smallCluster({ workers: 3 });
  sim.stack.patch("crashKubelet", "w1");
  expect((await sim.up()).outcome).toBe("failed");
  sim.stack.revert("crashKubelet");
  sim.stack.patch("label");
  expect((await converge(sim)).seconds).toBeLessThan(promptSeconds);
});

test("a live edit that is cancelled keeps the cordon of the lease's holder", async () => {
  const sim = await smallCluster();
  sim.stack.patch("label", "c1");
  sim.after("PATCH /api/v1/namespaces/kube-system/configmaps/phoebe-node-c1", () => {
    giveLeaseToOtherRun(sim);
    recordAsOtherRun(sim, "c1", { cordoned: true });
    sim.drift("c1", "sysctl");
  });
  await sim.up();
  expect(sim.isCordoned("c1")).toBe(true);
});

describe("the lease", () => {
  test("is free two minutes after its holder died on another computer", async () => {
    const sim = await smallCluster();
    sim.stack.patch("apiServer");
    sim.after("POST /apis/coordination", () => sim.kill());
    await sim.up();
    const second = sim.startConcurrentUp();
    await sim.preview(); // Virtual time only passes while a foreground command runs.
    const { outcome, seconds } = await second;
    expect(outcome).toBe("succeeded");
    expect(seconds).toSatisfy((value: number) => value > 120 && value < 190);
  });

  test.each(sampleOf([0, 1, 2, 3], 2))(
    "outlasts a slow reboot of the only API server, so that its holder can roll back (seed %i)",
    async (seed) => {
      const sim = await smallCluster({
        seed,
        storage: "longhorn",
        stack: { nodeTimeoutSeconds: 600 },
      });
      sim.stack.patch("needsReboot", "c1");
      sim.cluster.rebootSeconds = 300;
      // The storage check delays the reboot until the second run is waiting for the lease.
      sim.after("POST /apis/coordination", () => void sim.startConcurrentUp());
      sim.after("reboot c1", () => sim.before("reboot c1", sim.inject("losesDiskOnReboot", "c1")));
      expectFailed(await sim.up(), ["rolled-back"]);
    },
  );
});

describe("two computers that run the same upgrade", () => {
  test.each([
    [1, 1, 0],
    [1, 1, 1],
    [4, 2, 2],
    [4, 2, 3],
  ])("upgrade each of %i workers once, in batches of %i (seed %i)", async (workers, size, seed) => {
    const stack = { ...defaultTimeouts, maxUnavailableWorkers: size };
    const sim = await Simulation.running({ controlPlane: 3, workers, seed, stack });
    sim.stack.talosVersion = "v1.14.2";
    const second = Promise.withResolvers<Awaited<ReturnType<Simulation["up"]>>>();
    sim.after("drain c1", () => second.resolve(sim.startConcurrentUp()));
    const runs = [await sim.up(), await second.promise];

    expect(runs.map(({ error }) => error)).toEqual(["", ""]);
    const expected = sim.stack.nodes.flatMap(({ hostname }) => `upgrade ${hostname}`);
    const upgrades = runs.flatMap(disruptionsOf).filter((change) => change.startsWith("upgrade"));
    expect(upgrades.sort()).toEqual(expected);
  });
});

describe("the workers of a batch", () => {
  const batchOf = (workers: number, size: number) =>
    smallCluster({ workers, stack: { ...defaultTimeouts, maxUnavailableWorkers: size } });

  test("hold the lease together, and leave it free", async () => {
    const sim = await batchOf(6, 6);
    sim.stack.talosVersion = "v1.14.2";
    let mostHolders = 0;
    sim.onEveryCall(() => {
      mostHolders = Math.max(mostHolders, sim.cluster.lease?.holders.length ?? 0);
    });
    await converge(sim);
    expect([mostHolders, sim.cluster.lease?.object.spec.holderIdentity]).toEqual([6, ""]);
  });

  test("are resumed at once after a kill", async () => {
    const sim = await batchOf(2, 2);
    for (const hostname of ["w1", "w2"]) sim.stack.patch("needsReboot", hostname);
    sim.after("reboot", () => sim.kill());
    await sim.up();
    expect((await converge(sim)).log.join("\n")).not.toContain("waiting for the lease");
  });

  test("wait for a worker of the batch whose change has failed", async () => {
    const sim = await batchOf(2, 2);
    for (const hostname of ["w1", "w2"]) sim.stack.patch("needsReboot", hostname);
    sim.inject("losesDiskOnReboot", "w1");
    // The drain of w2 lasts until the step of w1 has failed.
    sim.stack.drainTimeoutSeconds = 7200;
    const app = sim.cluster.workloads.add("Deployment", "slow", {
      on: ["w2"],
      budget: { maxUnavailable: 0 },
    });
    sim.user.looksForStops = false;
    sim.after(
      () => sim.cluster.lease?.holders.length === 1 && "unverified" in sim.recordOf("w1"),
      () => Object.assign(app, { budget: undefined }),
    );
    const run = await sim.up();
    expect(run.stops.map(({ code }) => code)).toContain("peer-down");
    expect([run.changes.includes("reboot w2"), sim.isCordoned("w2")]).toEqual([false, false]);
  });
});

describe("a run that has lost the lease, as while its computer was asleep,", () => {
  /**
   * Takes the lease away after a call. Returns the run's error, and its later writes, except
   * those of the test pod.
   */
  async function loseLeaseAfter(sim: Simulation, call: string, then?: () => void) {
    const writes: string[] = [];
    sim.after(call, () => {
      giveLeaseToOtherRun(sim);
      then?.();
      writes.length = 0;
      sim.onEveryCall(
        (later, mutates) =>
          mutates && !/pods|jobs|services|endpointslices/.test(later) && writes.push(later),
      );
    });
    return { error: (await sim.up()).error, writes };
  }
  const writesNothing = { error: expect.stringContaining("it has taken the lease"), writes: [] };

  test.each<[what: string, PatchName, after: string]>([
    ["does not begin to drain", "needsReboot", "PATCH /api/v1/nodes/w1"],
    ["does not record its change", "needsReboot", "drained w1"],
    ["does not discard a staged config", "needsReboot", "applyConfig w1 staged"],
    ["does not uncordon the node", "needsReboot", "reboot w1"],
    ["does not apply a live edit", "label", "PATCH /api/v1/namespaces/kube-system/configmaps"],
    ["does not roll back", "crashKubelet", "applyConfig w1 no-reboot"],
  ])("%s", async (_, patch, call) => {
    const sim = await smallCluster();
    sim.stack.patch(patch, "w1");
    expect(await loseLeaseAfter(sim, call)).toEqual(writesNothing);
  });

  test("does not discard a config that was staged during its installation", async () => {
    const sim = await smallCluster();
    sim.stack.node("w1").talosVersion = "v1.14.2";
    const stage = () => sim.drift("w1", "needsReboot", "staged");
    expect(await loseLeaseAfter(sim, "install w1", stage)).toEqual(writesNothing);
  });

  test("does not uncordon the node if the API is briefly unreachable after it wakes", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "w1");
    const failFirstRead = () =>
      sim.before("GET /apis/coordination", () => sim.injectFor(5, "apiUnreachable"));
    expect(await loseLeaseAfter(sim, "reboot w1", failFirstRead)).toEqual(writesNothing);
  });

  test("does not complete the change of an earlier run", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "w1");
    await killUpAfter(sim, "reboot w1");
    expect(await loseLeaseAfter(sim, "PUT /apis/coordination")).toEqual(writesNothing);
  });
});

describe("whether this process still holds the lease", () => {
  /** Takes the lease, makes that True, False, Unknown or absent, and runs the check. */
  async function check(input: Input, assertHeld: typeof renewLease): Promise<Outcome> {
    const sim = await smallCluster();
    return outcomeOf(sim, async (context) => {
      await acquireLease(context, "w1", undefined);
      if (input === "False") giveLeaseToOtherRun(sim);
      if (input === "Unknown") ignoreCalls(sim, "GET /apis/coordination");
      if (input === "absent") sim.cluster.lease = undefined;
      await assertHeld(context);
    });
  }

  test.each(rowsOf<Outcome>("permits", "stops", "waits", "stops"))(
    "is %s: the check before a disruption %s",
    async (input, expected) => expect(await check(input, renewLease)).toBe(expected),
  );

  // The config that is rolled back may have stopped the only API server.
  test.each(rowsOf<Outcome>("permits", "stops", "permits", "stops"))(
    "is %s: the check before a rollback %s",
    async (input, expected) => expect(await check(input, assertLeaseNotTaken)).toBe(expected),
  );
});

describe("a process that wants the lease", () => {
  /** Gives the lease to another computer's step for w2, which is in this batch. */
  function holdForBatch(sim: Simulation, batch: string | undefined): void {
    const annotations = { "phoebe.dev/operator": "bob@desk", "phoebe.dev/batch": batch };
    giveLeaseToOtherRun(sim);
    const { metadata, spec } = sim.cluster.lease?.object ?? {};
    Object.assign(metadata.annotations, annotations);
    Object.assign(spec, { holderIdentity: "bob/1=w2" });
  }

  /** Returns how many whole minutes it takes to get the lease, and with whom it is then held. */
  const acquire = (sim: Simulation, batch: string | undefined) =>
    answerOf(sim, async (context) => {
      const start = context.clock.now();
      await acquireLease(context, "w1", batch);
      return [Math.floor((context.clock.now() - start) / 60), await readFellowHolders(context)];
    });

  test.each<[held: string | undefined, wanted: string | undefined, minutes: number, string[]]>([
    ["a", "a", 0, ["w2"]],
    ["a", "b", 2, []],
    ["a", undefined, 2, []],
    [undefined, "a", 2, []],
    [undefined, undefined, 2, []],
  ])(
    "held by the batch %s, for the batch %s, waits %i minutes",
    async (held, wanted, ...expected) => {
      const sim = await smallCluster();
      holdForBatch(sim, held);
      expect(await acquire(sim, wanted)).toEqual(expected);
    },
  );

  test("does not count an outage of the API towards the lease's expiry", async () => {
    const sim = await smallCluster({ stack: { nodeTimeoutSeconds: 600 } });
    holdForBatch(sim, undefined);
    sim.later(10, () => sim.injectFor(300, "apiUnreachable"));
    expect((await acquire(sim, undefined))[0]).toBe(6);
  });

  test("names the holders, and gives up, if they keep renewing it", async () => {
    const sim = await smallCluster();
    sim.onEveryCall(() => holdForBatch(sim, undefined));
    await expect(acquire(sim, undefined)).rejects.toThrow("held by bob@desk, working on w2");
  });

  test("has no fellow holders until it holds the lease", async () => {
    const sim = await smallCluster();
    holdForBatch(sim, "a");
    expect(await answerOf(sim, readFellowHolders)).toEqual([]);
  });
});

describe("during a change, the lease", () => {
  const holderOf = ({ cluster }: Simulation) => cluster.lease?.object.spec.holderIdentity;

  test("is released at the end of a run", async () => {
    const sim = await smallCluster();
    await expectSuccess(sim, sim.reboot("c1"));
    expect(holderOf(sim)).toBe("");
  });

  test("is left alone once another run has taken it", async () => {
    const sim = await smallCluster();
    sim.after("drain c1", () => giveLeaseToOtherRun(sim));
    await sim.reboot("c1");
    expect(holderOf(sim)).toBe("bob/1=w9");
  });

  test("prevents a rollback's reboot once another run has taken it", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "c1");
    sim.inject("losesDiskOnReboot", "c1");
    sim.after("reboot c1", () => giveLeaseToOtherRun(sim));
    const run = await sim.up();
    expectFailed(run, ["other-run", "has taken the lease"]);
    expect(disruptionsOf(run)).toEqual(["drain c1", "reboot c1"]);
  });
});

test("a second run that has to plan again leaves the cordon of phoebe reboot", async () => {
  const sim = await Simulation.running();
  const second = Promise.withResolvers<Awaited<ReturnType<Simulation["up"]>>>();
  sim.after(
    () => sim.recordOf("c3").unverified !== undefined,
    () => {
      sim.stack.patch("label", "c3");
      second.resolve(sim.startConcurrentUp());
    },
  );
  let wasCordoned = false;
  sim.before("reboot c3", () => {
    wasCordoned = sim.isCordoned("c3");
  });
  const reboot = await sim.reboot("c3");
  expect(wasCordoned).toBe(true);
  expect(reboot.changes).toEqual(["drain c3", "reboot c3"]);
  expect((await second.promise).changes).toEqual(["applyConfig c3 no-reboot"]);
});

test.each([
  ["roll back", 200],
  ["uncordon", 100],
])("a live change does not %s a node that another run has drained", async (_, faultSeconds) => {
  const sim = await smallCluster();
  const record = { cordoned: true, unverified: '{"kind":"config"}' };
  sim.stack.patch("label", "w1");
  sim.after("applyConfig w1", () => {
    sim.injectFor(faultSeconds, "kubeletDown", "w1");
    giveLeaseToOtherRun(sim);
    recordAsOtherRun(sim, "w1", record);
  });
  const run = await sim.up();
  expectFailed(run, ["other-run", "it has taken the lease"]);
  expect(run.changes).toEqual(["applyConfig w1 no-reboot"]);
  expect(sim.isCordoned("w1")).toBe(true);
});

test("a drain that is retried after an uncordon leaves no seemingly manual cordon", async () => {
  const sim = await smallCluster();
  sim.after("drain w1", () => {
    giveLeaseToOtherRun(sim);
    recordAsOtherRun(sim, "w1", { cordoned: false });
    throw noAnswer;
  });
  expectFailed(await sim.reboot("w1"), ["other-run", "it has taken the lease"]);
  await converge(sim);
  expect(sim.isCordoned("w1")).toBe(false);
});

describe("for a reset, which also has to work on a broken cluster, the lease", () => {
  test("stops a reset if a rollout starts while the prompt is open", async () => {
    const sim = await Simulation.running({ workers: 1 });
    sim.stack.patch("needsReboot", "c3");
    let rollout: ReturnType<Simulation["up"]> | undefined;
    sim.user.askConsent = () =>
      new Promise((resolve) => {
        sim.before("drain c3", resolve);
        rollout = sim.startConcurrentUp();
      });
    expectStopped(await sim.reset(), ["other-run", /bob.*c3/]);
    expect((await rollout)?.outcome).toBe("succeeded");
  });

  test("of a killed run is taken over once it has expired", async () => {
    const sim = await smallCluster();
    giveLeaseToOtherRun(sim);
    const start = sim.cluster.scheduler.now;
    sim.before("reset w1", () => {
      expect(sim.cluster.scheduler.now - start).toBeGreaterThan(120);
      expect(sim.cluster.lease?.holders[0]).toBeDefined();
    });
    await expectSuccess(sim, sim.reset());
  });

  test("does not expire during an API outage", async () => {
    const sim = await smallCluster();
    giveLeaseToOtherRun(sim);
    sim.later(30, () => sim.injectFor(130, "apiUnreachable"));
    sim.later(190, () => giveLeaseToOtherRun(sim));
    expectStopped(await sim.reset(), ["other-run"]);
  });

  test("stops a reset that has lost it", async () => {
    const sim = await smallCluster();
    sim.after("snapshot", () => giveLeaseToOtherRun(sim));
    expectStopped(await sim.reset(), ["other-run", "has taken the lease"]);
  });

  test("can be skipped", async () => {
    const sim = await smallCluster();
    giveLeaseToOtherRun(sim);
    const { seconds } = await expectSuccess(sim, sim.reset({ allow: ["skip/lease/c1"] }));
    // It has not waited for the lease to expire.
    expect(seconds).toBeLessThan(120);
  });

  test.each<Parameters<Simulation["inject"]>>([
    ["apiUnreachable"],
    ["apiUnauthorized"],
    ["etcdDown", "c1"],
  ])("is not needed with the fault %s", async (...fault) => {
    const sim = await smallCluster();
    giveLeaseToOtherRun(sim);
    sim.inject(...fault);
    sim.wait(60);
    await expectSuccess(sim, sim.reset());
  });
});

test("reset spares the control plane if it loses the lease after the workers", async () => {
  const sim = await smallCluster();
  sim.after("reset w1", () => giveLeaseToOtherRun(sim));
  expect((await sim.reset()).changes).toEqual(["reset w1"]);
});

test("one lost request does not make reset ignore another run's lease", async () => {
  const sim = await smallCluster();
  giveLeaseToOtherRun(sim);
  sim.later(30, () => giveLeaseToOtherRun(sim));
  sim.before("GET /apis/coordination", throwing(noAnswer));
  expectStopped(await sim.reset(), ["other-run"]);
});

test("the lease's holder and its node are named until it is released", async () => {
  const sim = await smallCluster();
  const seen: unknown[] = [];
  await sim.command(async (context) => {
    const api = await anyApiServer(context);
    const look = async (laterSeconds = 0) =>
      seen.push(
        await readLeaseHolder(api, context.clock.now() + laterSeconds, context.thisProcess),
      );
    await look();
    await acquireLease(context, "w1", undefined);
    const release = keepLease(context);
    await look();
    await look(600);
    await release();
    await look();
  });
  const holder = expect.stringMatching(/^\S+.*, working on w1$/);
  expect(seen).toEqual([
    undefined,
    { holder, isOverdue: false },
    { holder, isOverdue: true },
    undefined,
  ]);
});

test.each([undefined, "second"])(
  "a new holder with the batch %s does not keep the previous holder's batch",
  async (batchId) => {
    const sim = await smallCluster();
    const { metadata } = await answerOf(sim, async (context) => {
      await acquireLease(context, "w1", "first");
      await keepLease(context)();
      await acquireLease(context, "w1", batchId);
      const api = await anyApiServer(context);
      const path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/phoebe";
      return api
        .get<{ metadata: { annotations: Record<string, string> } }>(path)
        .finally(keepLease(context));
    });
    expect(metadata.annotations["phoebe.dev/batch"]).toBe(batchId);
  },
);
