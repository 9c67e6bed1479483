/** The maintenance windows of a CI job. */
import { expect, test } from "vitest";
import { formatPlan } from "../../../lib/rollout/format/plan.ts";
import { isDowngrade } from "../../../lib/rollout/plan/window.ts";
import type { Simulation } from "../simulation.ts";
import { converge, disruptionsOf, expectFailed, smallCluster } from "../support/helpers.ts";
import { addReleases, declareChart } from "../support/releases.ts";
import { otherSchematic } from "../support/stack.ts";

/** A daily window that is open now, or that opens in twelve hours. */
function setWindow(sim: Simulation, state: "open" | "closed"): void {
  const hour = new Date(sim.cluster.scheduler.now * 1000).getUTCHours();
  const start = `0 ${(hour + (state === "open" ? 0 : 12)) % 24} * * *`;
  sim.stack.windows = [{ start, duration: "4h", timezone: "UTC" }];
}

/** Runs a job outside the windows, which has to succeed. Returns what it has changed. */
async function runOutside(sim: Simulation) {
  setWindow(sim, "closed");
  const run = await sim.up();
  expect([run.outcome, run.error]).toEqual(["succeeded", ""]);
  expect(run.plan?.shown.waiting).toBeDefined();
  return run.changes;
}

const edits: [string, (stack: Simulation["stack"]) => unknown][] = [
  ["a reboot", (stack) => stack.patch("needsReboot")],
  ["a restart", (stack) => stack.patch("kubelet")],
  ["a new Talos", (stack) => Object.assign(stack, { talosVersion: "v1.14.2" })],
  ["a new schematic", (stack) => Object.assign(stack, { schematicId: otherSchematic })],
  ["a new Kubernetes", (stack) => Object.assign(stack, { kubernetesVersion: "v1.35.2" })],
];

test.each(edits)("%s waits without a failure, and the next window applies it", async (_, edit) => {
  const sim = await smallCluster();
  edit(sim.stack);
  expect(await runOutside(sim)).toEqual([]);
  setWindow(sim, "open");
  expect((await converge(sim)).changes).not.toEqual([]);
});

test.each(edits.slice(2))("a live edit does not queue behind %s", async (_, edit) => {
  const sim = await smallCluster();
  edit(sim.stack);
  sim.stack.patch("sysctl");
  expect(await runOutside(sim)).toEqual([
    expect.stringMatching(/^applyConfig c1/),
    expect.stringMatching(/^applyConfig w1/),
  ]);
  expect(await runOutside(sim)).toEqual([]);
  setWindow(sim, "open");
  await converge(sim);
});

test("a live edit does not queue behind another node's reboot", async () => {
  const sim = await smallCluster();
  sim.stack.patch("needsReboot", "c1");
  sim.stack.patch("sysctl", "w1");
  expect(await runOutside(sim)).toEqual([expect.stringMatching(/^applyConfig w1/)]);
});

test("a live edit waits if it shares a setting with an edit that waits", async () => {
  const sim = await smallCluster();
  sim.stack.patch("needsReboot", "c1");
  sim.stack.patch("sysctl");
  expect(await runOutside(sim)).toEqual([]);
});

test("a live edit waits if only the new Talos takes it", async () => {
  const sim = await smallCluster({ stack: { talosVersion: "v1.13.9" } });
  sim.stack.talosVersion = "v1.14.1";
  sim.stack.patch("etcFile");
  expect(await runOutside(sim)).toEqual([]);
});

test("a new worker does not queue behind a new Kubernetes, and gets the running one", async () => {
  const sim = await smallCluster();
  sim.stack.kubernetesVersion = "v1.35.2";
  sim.addNode("w2");
  await runOutside(sim);
  expect(sim.nodeObject("w2").status.nodeInfo.kubeletVersion).toBe("v1.35.1");
});

test("the preview and the status show the next window only if something waits", async () => {
  const sim = await smallCluster();
  setWindow(sim, "closed");
  sim.stack.patch("sysctl", "c1");
  expect(formatPlan(await sim.preview()).join()).not.toContain("window");
  sim.stack.patch("needsReboot", "w1");
  for (const plan of [await sim.preview(), (await sim.status()).plan])
    expect(formatPlan(plan).join("\n")).toMatch(/window opens at [\d-]+ \d\d:00 UTC\..*: w1\.$/m);
});

test("a release that restarts pods waits, and one that does not goes ahead", async () => {
  const sim = await smallCluster();
  addReleases(sim);
  await converge(sim);
  sim.stack.patch("needsReboot");
  declareChart(sim, "cilium", "harmless");
  Object.assign(sim.stack.releases[1] ?? {}, { keepsPods: true, edit: () => {} });
  expect(await runOutside(sim)).toEqual(["helm apps/dns"]);
  setWindow(sim, "open");
  expect((await converge(sim)).changes).toContain("helm apps/cilium");
});

test("a release does not begin if the window has closed since the plan", async () => {
  const sim = await smallCluster();
  addReleases(sim);
  await converge(sim);
  setWindow(sim, "closed");
  sim.user.plansForWindows = false;
  declareChart(sim, "cilium", "harmless");
  const run = await sim.up();
  expectFailed(run, ["outside-window"]);
  expect(run.changes).toEqual([]);
});

test.each(["crashing", "silent"] as const)(
  "the revert of a %s release does not wait",
  async (chart) => {
    const sim = await smallCluster();
    addReleases(sim);
    await converge(sim);
    declareChart(sim, "dns", chart);
    expect((await sim.up()).outcome).toBe("failed");
    setWindow(sim, "closed");
    declareChart(sim, "dns", "original");
    expect((await converge(sim)).changes).toEqual(["helm apps/dns"]);
  },
);

/** Stops a rollout at the window's end, after the first of two workers. */
async function closesAfterFirstWorker() {
  const sim = await smallCluster({ workers: 2 });
  setWindow(sim, "open");
  sim.stack.patch("needsReboot", "w1");
  sim.stack.patch("needsReboot", "w2");
  const [window] = sim.stack.windows ?? [];
  sim.after("drain w1", () => Object.assign(window ?? {}, { duration: "1s" }));
  return { sim, run: await sim.up() };
}

test("the node in hand is finished when the window closes, and the next one waits", async () => {
  const { run } = await closesAfterFirstWorker();
  expectFailed(run, ["outside-window"]);
  expect(disruptionsOf(run)).toEqual(["drain w1", "reboot w1"]);
});

test("a revert does not wait for a window", async () => {
  const { sim } = await closesAfterFirstWorker();
  sim.stack.revert("needsReboot", "w1");
  sim.stack.revert("needsReboot", "w2");
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w1", "reboot w1"]);
});

test("between two windows of a rollout, a live edit goes ahead", async () => {
  const { sim } = await closesAfterFirstWorker();
  sim.stack.patch("sysctl", "c1");
  expect(await runOutside(sim)).toEqual([expect.stringMatching(/^applyConfig c1/)]);
  setWindow(sim, "open");
  expect(disruptionsOf(await converge(sim))).toEqual(["drain w2", "reboot w2"]);
});

test("the downgrade of one node does not let another node's reboot go ahead", async () => {
  const sim = await smallCluster();
  sim.stack.node("w1").talosVersion = "v1.14.0";
  sim.stack.allow = ["downgrade/v1.14.1"];
  expect(isDowngrade((await sim.preview()).work)).toBe(true);
  sim.stack.patch("needsReboot", "c1");
  expect(await runOutside(sim)).toEqual([]);
});
