/** Without a quorum the Kubernetes API is down, even if an API server still runs. */
import { expect, test } from "vitest";
import { isApiDown } from "../../../lib/rollout/observe/outage.ts";
import { Simulation } from "../simulation.ts";
import { answerOf, ignoreCalls } from "../support/decisions.ts";
import { converge, expectStopped, killUpAfter } from "../support/helpers.ts";

const controlPlaneOf = (controlPlane: number, talosVersion = "v1.15.0") =>
  Simulation.running({ controlPlane, workers: 0, stack: { talosVersion } });

test.each([
  [3, "v1.15.0", ["c2", "c3"]],
  [3, "v1.14.1", ["c2", "c3"]],
  [5, "v1.15.0", ["c2", "c3", "c4", "c5"]],
])("one run removes a bad flag from %i members with %s: %j", async (size, version, hostnames) => {
  const sim = await controlPlaneOf(size, version);
  for (const each of hostnames)
    sim.drift(each, "crashEtcd", version === "v1.15.0" ? "no-reboot" : "reboot");
  sim.wait(600);
  expect(sim.cluster.hasQuorum).toBe(false);
  await converge(sim);
});

test.each([
  [3, ["c3"]],
  [5, ["c3", "c4", "c5"]],
])("one run restores the quorum of %i members while one is switched off", async (size, flagged) => {
  const sim = await controlPlaneOf(size);
  sim.inject("powerOff", "c2");
  sim.stack.node("c2").paused = true;
  for (const each of flagged) sim.drift(each, "crashEtcd");
  sim.wait(600);
  await sim.up();
  expect(sim.cluster.hasQuorum).toBe(true);
});

test("a killed edit that stops one of two members is reverted", async () => {
  const sim = await controlPlaneOf(2);
  sim.stack.allow = ["quorum/two-nodes"];
  sim.stack.patch("crashEtcd");
  await killUpAfter(sim, "applyConfig c1");
  sim.wait(120);
  sim.stack.revert("crashEtcd");
  await converge(sim);
});

test.each([
  [["c2", "c3"], [], true],
  [["c2"], [], false],
  [["c2", "c3"], ["c3"], true],
  [["c2", "c3"], ["c2", "c3"], false],
  [["c2"], ["c1", "c3"], false],
])("etcd is down on %j, and %j do not say so: an outage (%s)", async (down, silent, expected) => {
  const sim = await controlPlaneOf(3);
  for (const hostname of down) sim.inject("etcdDown", hostname);
  sim.wait(60);
  for (const hostname of silent) ignoreCalls(sim, `services ${hostname}`);
  expect(await answerOf(sim, isApiDown)).toBe(expected);
});

test("new machines beside one member that works are no lost quorum", async () => {
  const sim = await controlPlaneOf(1);
  sim.addNode("c2");
  sim.addNode("c3");
  sim.wait(120);
  ignoreCalls(sim, "services c1");
  expect(await answerOf(sim, isApiDown)).toBe(false);
});

test("an edit is no repair of members whose disks are full", async () => {
  const sim = await controlPlaneOf(3);
  for (const hostname of ["c2", "c3"]) {
    sim.machine(hostname).etcdDownCause = "diskFull";
    sim.inject("etcdDown", hostname);
  }
  sim.wait(600);
  sim.stack.patch("crashEtcd");
  expectStopped(await sim.up(), { check: "etcd-quorum" });
});
