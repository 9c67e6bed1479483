/** What happens between an upgrade's installation and its reboot. */
import { expect, test } from "vitest";
import { ClientError } from "../../../lib/util/errors.ts";
import { moduleDocument } from "../model/extensions.ts";
import { noAnswer } from "../model/process.ts";
import { Simulation } from "../simulation.ts";
import { bare, declare, equip, equipped } from "../support/extensions.ts";
import {
  converge,
  disruptionsOf,
  expectFailed,
  previewText,
  recordCalls,
  smallCluster,
  throwing,
} from "../support/helpers.ts";

/** A cluster whose worker has a pending upgrade. */
async function pendingUpgrade() {
  const sim = await smallCluster();
  sim.stack.node("w1").talosVersion = "v1.14.2";
  return { sim, w1: sim.machine("w1") };
}

test("quorum is checked between the installation and the reboot", async () => {
  const sim = await Simulation.running();
  sim.stack.talosVersion = "v1.14.2";
  sim.after("install c1", () => sim.later(5, () => sim.inject("etcdDown", "c2")));
  const run = await sim.up();
  expectFailed(run, [
    "etcd-member-unhealthy",
    /c1 .* has Talos v1.14.2 installed for its next boot, and was not reb/,
  ]);
  expect(disruptionsOf(run)).toEqual(["drain c1"]);

  sim.heal();
  await converge(sim);
  expect(sim.machine("c1").installations).toBe(1);
});

test.each(["install w1", "installed w1"])(
  "a connection that drops after %s neither fails nor repeats the installation",
  async (call) => {
    const { sim, w1 } = await pendingUpgrade();
    sim.after(call, throwing(noAnswer));
    await converge(sim);
    expect(w1.installations).toBe(1);
  },
);

test("an installation whose request was lost is only reported after a reboot", async () => {
  const { sim, w1 } = await pendingUpgrade();
  const { boots } = w1;
  sim.before("install w1", throwing(noAnswer));
  expectFailed(await sim.up(), ["not-installed", { nodes: ["w1"], fact: "no answer in time" }]);
  expect([w1.boots, sim.isCordoned("w1")]).toEqual([boots + 1, false]);
  await converge(sim);
});

test("a refused installation uncordons the node without a reboot, and is tried again", async () => {
  const { sim } = await pendingUpgrade();
  sim.before("install w1", throwing(new ClientError("rejected", "no space left")));
  const run = await sim.up();
  expectFailed(run, ["not-installed", "no space left"]);
  expect([disruptionsOf(run), sim.isCordoned("w1")]).toEqual([["drain w1"], false]);
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "upgrade w1"]);
});

test.each(["install w1", "installed w1"])("a run that is killed after %s resumes", async (call) => {
  const { sim, w1 } = await pendingUpgrade();
  sim.after(call, () => sim.kill());
  await sim.up();
  await converge(sim);
  expect(w1.installations).toBe(1);
});

test("an installation that was cut short is repeated, although the config needs it", async () => {
  const sim = await equipped(bare, { controlPlane: 1, workers: 1, on: /w/ });
  declare(sim, equip(["drbd"], moduleDocument("drbd", "usermode_helper=disabled")), /w/);
  sim.after("install w1", () => sim.kill());
  expect((await sim.up()).outcome).toBe("killed");
  await converge(sim);
  expect([sim.machine("w1").installations, sim.isCordoned("w1")]).toEqual([1, false]);
});

test("a node that reboots while its installation is being recorded gets it once", async () => {
  const sim = await smallCluster();
  sim.stack.talosVersion = "v1.14.2";
  sim.before(
    (call) => /^PATCH .*phoebe-node-c1/.test(call) && sim.recordOf("c1").unverified,
    () => sim.powerCycle("c1"),
  );
  await converge(sim);
  expect(sim.machine("c1").installations).toBe(1);
});

test("a revert replaces an installation that awaits its reboot", async () => {
  const { sim, w1 } = await pendingUpgrade();
  sim.after("installed w1", () => sim.kill());
  await sim.up();
  sim.stack.node("w1").talosVersion = undefined;
  expect(await previewText(sim)).toContain("replaces an unfinished Talos upgrade: reboots");
  await converge(sim);

  sim.powerCycle("w1");
  sim.wait(120);
  expect(w1.image.talosVersion).toBe("v1.14.1");
  expect(await previewText(sim)).toBe("");
});

test("Talos 1.12, which cannot wait with its reboot, is upgraded in one request", async () => {
  const stack = { talosVersion: "v1.12.5", kubernetesVersion: "v1.35.1" };
  const sim = await smallCluster({ stack });
  sim.stack.talosVersion = "v1.13.1";
  expect((await converge(sim)).log.join()).toContain("w1 reboots as soon as it has installed");
});

test("a machine outside a cluster is not left with an installation that nothing records", async () => {
  const sim = new Simulation({ controlPlane: 1 });
  sim.preinstallTalos("c1");
  const calls = recordCalls(sim, /^installed c1/);
  await converge(sim);
  expect(calls).toEqual([]);
});
