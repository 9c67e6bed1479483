/** What phoebe does with a minor version of Talos that it has no row for. */

import { describe, expect, test } from "vitest";
import { backUpEtcd } from "../../../lib/operations/backup.ts";
import { Simulation } from "../simulation.ts";
import { converge, expectStopped } from "../support/helpers.ts";

const next = "v1.16.0";
const override = "check/unknown-talos/v1.16";
const refused = { check: "unknown-talos" } as const;
const stopped = /\[unknown-talos]/;

const clusterOn = (talosVersion: string, kubernetesVersion = "v1.35.1") =>
  Simulation.running({ workers: 1, stack: { talosVersion, kubernetesVersion } });

const refusalsOf = async (sim: Simulation) =>
  (await sim.preview()).prevented.refusals.map(({ check }) => check);

/** Lets a machine in maintenance mode have booted another version than the declared one. */
function boot(sim: Simulation, hostname: string, talosVersion: string): void {
  const machine = sim.machine(hostname);
  machine.image = { ...machine.image, talosVersion };
}

describe("a new cluster", () => {
  test.each([
    [next, next],
    [next, "v1.15.0"],
    ["v1.15.0", next],
    ["v1.16.0-beta.1", "v1.16.0-beta.1"],
    ["v2.0.0", "v2.0.0"],
    ["v1.10.9", "v1.10.9"],
  ])("that declares %s and has booted %s is refused", async (talosVersion, booted) => {
    const sim = new Simulation({ controlPlane: 1, stack: { talosVersion } });
    boot(sim, "c1", booted);
    expectStopped(await sim.up(), refused);
  });

  test("may have a prerelease of a known version", async () => {
    const sim = new Simulation({ controlPlane: 1, stack: { talosVersion: "v1.15.0-rc.1" } });
    expect(await refusalsOf(sim)).toEqual([]);
  });

  test("is created with the override that the refusal offers", async () => {
    const sim = new Simulation({ workers: 1, stack: { talosVersion: next } });
    expect((await sim.up()).error).toContain(override);
    sim.stack.allow = [override];
    await converge(sim);
  });

  test("is not finished once the override is gone", async () => {
    const sim = new Simulation({
      controlPlane: 1,
      stack: { talosVersion: next, allow: [override] },
    });
    sim.before("bootstrap", () => sim.kill());
    await sim.up();
    sim.stack.allow = [];
    expectStopped(await sim.up(), refused);
  });
});

describe("an upgrade", () => {
  test("to it is refused, until its own minor version is allowed", async () => {
    const sim = await clusterOn("v1.15.0");
    sim.stack.talosVersion = next;
    sim.stack.allow = ["check/unknown-talos/v1.17"];
    expectStopped(await sim.up(), refused);
    sim.stack.allow = [override];
    await converge(sim);
  });

  test.each<[string, (sim: Simulation) => unknown]>([
    ["of its patch version", ({ stack }) => (stack.talosVersion = "v1.16.1")],
    ["of Kubernetes on it", ({ stack }) => (stack.kubernetesVersion = "v1.35.2")],
  ])("%s is refused", async (_, change) => {
    const sim = await clusterOn(next);
    change(sim);
    expectStopped(await sim.up(), refused);
  });

  test("back from it is refused", async () => {
    const sim = await clusterOn(next);
    sim.stack.node("w1").talosVersion = "v1.15.0";
    sim.stack.allow = [`downgrade/${next}`];
    expectStopped(await sim.up(), refused);
  });

  test("from and to a version that is older than all rows is planned", async () => {
    const sim = await clusterOn("v1.9.5", "v1.32.1");
    sim.stack.talosVersion = "v1.10.9";
    const { prevented, work } = await sim.preview();
    expect(prevented.refusals).toEqual([]);
    expect(work.actions.filter(({ type }) => type === "upgrade")).toHaveLength(4);
  });
});

describe("a cluster that runs it", () => {
  test("is adopted, read, backed up and edited", async () => {
    const sim = await clusterOn(next);
    expect(await refusalsOf(sim)).toEqual([]);
    expect((await sim.status()).nodes).toHaveLength(4);
    const backup = await sim.command(async (context) => {
      await backUpEtcd(context, async () => undefined as never);
    });
    expect(backup.outcome).toBe("succeeded");
    sim.stack.patch("sysctl");
    await converge(sim);
  });

  test("gets no new node with a known version", async () => {
    const sim = await clusterOn(next);
    sim.addNode("w2");
    sim.stack.node("w2").talosVersion = "v1.15.0";
    boot(sim, "w2", "v1.15.0");
    expectStopped(await sim.up(), refused);
  });

  test("does not wait for a new node that is switched off", async () => {
    const sim = await clusterOn("v1.15.0");
    sim.addNode("w2");
    sim.stack.node("w2").talosVersion = next;
    sim.inject("powerOff", "w2");
    expect(await refusalsOf(sim)).toEqual(["unknown-talos"]);
  });
});

describe.each<[string, (sim: Simulation) => ReturnType<Simulation["reset"]>]>([
  ["reset", (sim) => sim.reset()],
  ["restore", (sim) => sim.restore({ replace: true })],
  ["remove-node", (sim) => sim.removeNode("w1", "reset")],
])("%s", (_, wipe) => {
  test("is refused by the running version, and works with the override", async () => {
    const sim = await clusterOn(next);
    sim.stack.talosVersion = "v1.15.0";
    expectStopped(await wipe(sim), stopped);
    sim.stack.talosVersion = next;
    sim.stack.allow = [override];
    expect(await wipe(sim)).toMatchObject({ outcome: "succeeded" });
  });

  test("is refused for a version that is older than all rows", async () => {
    expectStopped(await wipe(await clusterOn("v1.10.9", "v1.32.1")), stopped);
  });
});

test("a restore is refused by the declared version", async () => {
  const sim = await clusterOn("v1.15.0");
  sim.stack.talosVersion = next;
  expectStopped(await sim.restore({ replace: true }), stopped);
});

test("a lost node is not removed from a control plane that runs it", async () => {
  const sim = await clusterOn(next);
  sim.inject("powerOff", "w1");
  expectStopped(await sim.removeNode("w1", "lost"), stopped);
});
