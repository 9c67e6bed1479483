/** An unfinished restore fails every run, on any computer, until its workers have rebooted. */
import { describe, expect, test } from "vitest";
import { restoreMarkKey } from "../../../lib/rollout/model/restore-record.ts";
import { noAnswer } from "../model/process.ts";
import { type Setup, Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  expectStopped,
  expectSuccess,
  previewText,
  rewriteTalos,
  throwing,
} from "../support/helpers.ts";

const refusal = { check: "unfinished-restore" } as const;

async function withoutQuorum(setup?: Setup) {
  const sim = await Simulation.running({ controlPlane: 3, workers: 2, ...setup });
  sim.wipe("c1");
  sim.wipe("c2");
  sim.wait(120);
  return sim;
}

/** Kills a restore after a call, and moves to a computer that has no record of that restore. */
async function killedAfter(call: string, setup?: Setup) {
  const sim = await withoutQuorum(setup);
  sim.after(call, () => sim.kill());
  expect((await sim.restore()).outcome).toBe("killed");
  sim.user.restoreFile = undefined;
  sim.wait(600);
  return sim;
}

test.each([
  ["bootstrap c1", ["w1", "w2"]],
  ["GET /api/v1/nodes/w2", ["w1", "w2"]],
  ["reboot w1", ["w2"]],
])("after a kill at %s, runs are refused until %j are rebooted as advised", async (call, stale) => {
  const sim = await killedAfter(call);
  sim.stack.patch("sysctl");
  const run = await sim.up();
  expectStopped(run, refusal);
  expect(run.error).toContain(`phoebe reboot ${stale.join(" ")}.`);

  const reboot = await expectSuccess(sim, sim.reboot(...stale));
  expect(disruptionsOf(reboot)).toEqual(stale.map((hostname) => `reboot ${hostname}`));
  await converge(sim);
});

test("the status and the preview have the run's diagnosis", async () => {
  const sim = await killedAfter("bootstrap c1");
  const { verdict, diagnosis } = await sim.status();
  expect(verdict).toBe("different");
  expect(diagnosis).toMatchObject([refusal]);
  expect((await sim.preview()).prevented.refusals).toEqual(diagnosis);
});

test("a record without a mark, as 0.9.0 has left it, refuses runs, and is resumed", async () => {
  const sim = await withoutQuorum();
  sim.before("reboot w1", () => sim.kill());
  await sim.restore();
  for (const { meta } of sim.cluster.machines) meta.clear();
  sim.wait(600);
  expectStopped(await sim.up(), refusal);
  expect(disruptionsOf(await expectSuccess(sim, sim.restore()))).toEqual([
    "reboot w1",
    "reboot w2",
  ]);
  await converge(sim);
});

test.each(["paused", "cut off"])("a worker that was %s during the restore counts", async (how) => {
  const sim = await withoutQuorum();
  const reconnect = how === "cut off" ? sim.inject("unreachable", "w2") : () => {};
  sim.stack.node("w2").paused = true;
  await expectSuccess(sim, sim.restore());
  await converge(sim);

  reconnect();
  sim.stack.node("w2").paused = false;
  sim.wait(120);
  expectStopped(await sim.up(), refusal);
  await expectSuccess(sim, sim.reboot("w2"));
  await converge(sim);
});

test("a run may repair another node, and changes no healthy one", async () => {
  const sim = await killedAfter("bootstrap c1");
  sim.drift("c3", "crashKubelet");
  sim.wait(600);
  sim.stack.patch("label", "c1");
  expect(await previewText(sim)).toContain("a run stops after its repairs");
  const run = await sim.up();
  expectFailed(run, ["blocked", "[unfinished-restore]"]);
  expect(run.changes).toEqual(["applyConfig c3 no-reboot"]);
});

test("a run that has to repair the Kubernetes API first does not end green", async () => {
  const sim = await killedAfter("bootstrap c1");
  for (const hostname of ["c1", "c2", "c3"]) sim.drift(hostname, "crashApiServer");
  sim.wait(600);
  expectFailed(await sim.up(), ["blocked", "[unfinished-restore]"]);
});

test("one lost answer does not hide the restore", async () => {
  const sim = await killedAfter("reboot w1");
  sim.before("bootId w2", throwing(noAnswer));
  expectStopped(await sim.up(), refusal);
});

describe("phoebe reboot", () => {
  test("drains no node while a worker cannot take its pods", async () => {
    const sim = await killedAfter("bootstrap c1");
    expectStopped(await sim.reboot("c1"), ["blocked", "[unfinished-restore]"]);
  });

  test("of all nodes begins with the stale workers", async () => {
    const sim = await killedAfter("reboot w1");
    expect(disruptionsOf(await expectSuccess(sim, sim.reboot()))[0]).toBe("reboot w2");
  });

  test("takes one stale worker at a time beside an unchecked storage driver", async () => {
    const sim = await killedAfter("bootstrap c1");
    sim.cluster.addons.driver = "new.example.com";
    expectStopped(await sim.reboot("w1", "w2"), ["refused", "[unchecked-storage]"]);
    await expectSuccess(sim, sim.reboot("w1"));
    await expectSuccess(sim, sim.reboot("w2"));
    await converge(sim);
  });
});

describe("no run is refused", () => {
  test("after a finished restore, even for a worker that joins later", async () => {
    const sim = await withoutQuorum();
    await expectSuccess(sim, sim.restore());
    sim.addNode("w3");
    sim.wait(120);
    await converge(sim);
    expect((await sim.status()).verdict).toBe("as declared");
  });

  test("once the workers have been power-cycled", async () => {
    const sim = await killedAfter("bootstrap c1");
    for (const hostname of ["w1", "w2"]) sim.powerCycle(hostname);
    sim.wait(120);
    await converge(sim);
  });

  test("for a worker that was off during the restore", async () => {
    const sim = await withoutQuorum();
    const switchOn = sim.inject("powerOff", "w2");
    sim.stack.node("w2").paused = true;
    await expectSuccess(sim, sim.restore());
    switchOn();
    sim.stack.node("w2").paused = false;
    sim.wait(120);
    await converge(sim);
  });
});

test("a restore keeps a user's own value in META", async () => {
  const sim = await withoutQuorum();
  sim.machine("c3").meta.set(restoreMarkKey, "rack 4");
  await expectSuccess(sim, sim.restore());
  expect(sim.machine("c3").meta.get(restoreMarkKey)).toBe("rack 4");
  await converge(sim);
});

test("a restore that cannot write its mark goes ahead, with a warning", async () => {
  const sim = await withoutQuorum();
  rewriteTalos("metaValue", throwing(noAnswer));
  const run = await expectSuccess(sim, sim.restore());
  expect(run.log.join("\n")).toContain("only runs in this folder notice");
});
