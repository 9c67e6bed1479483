/** Tests the order of a run's repairs. Each test would stop halfway in another order. */
import { describe, expect, test } from "vitest";
import { Simulation } from "../simulation.ts";
import {
  converge,
  disruptionsOf,
  killUpAfter,
  recordAsOtherRun,
  smallCluster,
} from "../support/helpers.ts";

describe("repairs are ordered so that they do not deadlock:", () => {
  test("a lost etcd member is reinstalled before another node restarts", async () => {
    const sim = await Simulation.running();
    sim.drift("c1", "crashApiServer");
    sim.wipe("c3");
    sim.wait(60);
    sim.stack.node("c3").generation++;
    await converge(sim);
  });

  test("of two nodes without etcd, the cordoned one is repaired first", async () => {
    const sim = await Simulation.running({ controlPlane: 5, storage: "ceph" });
    sim.stack.patch("crashEtcd", "c3");
    await killUpAfter(sim, "reboot c3");
    sim.stack.revert("crashEtcd", "c3");
    sim.drift("c2", "crashEtcd", "reboot");
    sim.wait(60);
    const run = await converge(sim, { allow: ["check/image-drift/c2"] });
    expect(disruptionsOf(run).filter((call) => call.startsWith("reboot"))).toEqual([
      "reboot c3",
      "reboot c2",
    ]);
  });

  test("all wiped nodes are reinstalled before a used one is upgraded", async () => {
    const sim = await Simulation.running({ workers: 1 });
    for (const hostname of ["c3", "w1"]) {
      sim.wipe(hostname);
      sim.stack.node(hostname).generation++;
    }
    sim.wait(60);
    sim.preinstallTalos("c3");
    sim.before("pullImage c3", () => sim.wait(60));
    await converge(sim);
  });

  test("a broken config is replaced before resuming an upgrade killed mid-drain", async () => {
    const sim = await Simulation.running();
    sim.stack.talosVersion = "v1.14.2";
    await killUpAfter(sim, "drain c1");
    sim.drift("c1", "crashApiServer");
    sim.wait(60);
    await converge(sim);
  });

  test("a healthy node is uncordoned before an unhealthy one waits for storage", async () => {
    const sim = await Simulation.running({ storage: "longhorn" });
    sim.stack.patch("needsReboot");
    await killUpAfter(sim, "reboot c2");
    sim.drift("c3", "crashApiServer");
    sim.wait(60);
    await converge(sim);
  });

  test("a cordoned node is repaired before an unhealthy one waits for storage", async () => {
    const sim = await Simulation.running({ storage: "longhorn" });
    sim.stack.patch("needsReboot");
    await killUpAfter(sim, "reboot c1");
    sim.stack.patch("etcd");
    sim.drift("c2", "crashApiServer");
    sim.wait(60);
    await converge(sim);
  });

  test("a NotReady worker is repaired before a cordoned node, whose reboot waits for it", async () => {
    const sim = await smallCluster({ workers: 2 });
    sim.drift("w2", "crashKubelet");
    sim.wait(120);
    sim.stack.patch("needsReboot", "w1");
    recordAsOtherRun(sim, "w1", { cordoned: true, unverified: '{"kind":"config"}' });
    await converge(sim);
  });

  test("a control plane node's kubelet is repaired before a cordoned worker", async () => {
    const sim = await smallCluster();
    sim.stack.patch("needsReboot", "w1");
    await killUpAfter(sim, "drained w1");
    sim.drift("c1", "crashKubelet");
    sim.wait(60);
    await converge(sim);
  });

  test("an ineffective setting is reverted before an interrupted upgrade resumes", async () => {
    const sim = await smallCluster();
    sim.stack.patch("unknownSysctl", "w1");
    await killUpAfter(sim, "applyConfig w1");
    sim.stack.talosVersion = "v1.14.2";
    sim.before("upgrade w1", () => sim.kill());
    await sim.up();
    sim.stack.revert("unknownSysctl");
    await converge(sim);
  });

  test("of two unverified nodes, the cordoned one comes first", async () => {
    const sim = await Simulation.running({ storage: "longhorn" });
    sim.stack.patch("needsReboot", "c3");
    await killUpAfter(sim, "reboot c3");
    recordAsOtherRun(sim, "c2", { unverified: '{"kind":"config"}' });
    sim.stack.patch("etcd", "c2", "c3");
    await converge(sim);
  });
});
