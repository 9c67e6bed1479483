/** Fixtures for the tests of ordinary days, which use the real default timeouts. */
import { expect } from "vitest";
import type { App } from "../model/pod.ts";
import { type Setup, Simulation } from "../simulation.ts";
import { converge, expectStopped, previewText } from "./helpers.ts";
import { defaultTimeouts } from "./stack.ts";
import { lastingNamesOf } from "./stops.ts";
import type { RunResult } from "./user.ts";

/** By default, it has three control plane nodes. They take up to two minutes to reboot. */
export async function ordinaryCluster(setup: Setup = {}) {
  const sim = await Simulation.running({ ...setup, stack: { ...defaultTimeouts, ...setup.stack } });
  sim.cluster.rebootSeconds = 120;
  return { sim, workloads: sim.cluster.workloads, storage: sim.cluster.storage };
}

/** Declares the next patch version of Talos, two hours later. */
export function declareUpgrade(sim: Simulation): void {
  sim.wait(7200);
  sim.stack.talosVersion = sim.stack.talosVersion.replace(/\d+$/, (patch) => `${+patch + 1}`);
}

/** Asserts that the next upgrade completes in one run. */
export function expectOneRun(sim: Simulation): Promise<RunResult> {
  declareUpgrade(sim);
  return converge(sim);
}

/** Asserts that the preview and the error of an upgrade say all this, and that nothing changes. */
export async function expectStopAtOnce(sim: Simulation, ...texts: string[]): Promise<RunResult> {
  declareUpgrade(sim);
  const preview = await previewText(sim);
  const run = await sim.up();
  for (const text of texts) {
    expect(preview).toContain(text);
    expectStopped(run, text);
  }
  return run;
}

/**
 * Asserts that an upgrade stops at once and offers exactly these names for the stack file, and that
 * with them this upgrade and the next need nothing else. Returns the run that follows the stop.
 */
export async function expectOneDecision(sim: Simulation, ...names: string[]): Promise<RunResult> {
  const stop = await expectStopAtOnce(sim, ...names);
  expect(lastingNamesOf(stop).sort()).toEqual(names.toSorted());
  sim.stack.allow = [...sim.stack.allow, ...names];
  const run = await converge(sim);
  await expectOneRun(sim);
  return run;
}

/** Samples a number after every change of the cluster, and returns a function for its maximum. */
export function trackMaximum({ cluster }: Simulation, read: () => number): () => number {
  const { onReconciled } = cluster;
  let maximum = 0;
  cluster.onReconciled = () => {
    onReconciled();
    maximum = Math.max(maximum, read());
  };
  return () => maximum;
}

/** Returns a function for the most pods that a workload has lacked at once. */
export const trackOutage = (sim: Simulation, app: App) =>
  trackMaximum(sim, () => app.replicas - sim.cluster.workloads.readyCountOf(app));
