/** Assertions and fixtures for the hand-written simulation tests. */
import { expect, onTestFinished } from "vitest";
import { UserError } from "../../clients/errors.ts";
import type { RequestOptions } from "../../clients/kubernetes.ts";
import type { TalosClient } from "../../clients/talos.ts";
import { formatPlan } from "../../rollout/format.ts";
import { FakeKubernetes } from "./model/kubernetes-api.ts";
import type { Json } from "./model/machine-config.ts";
import { FakeTalos } from "./model/talos-api.ts";
import { type Setup, Simulation } from "./simulation.ts";
import type { RunResult } from "./user.ts";

/** A running cluster. By default, it has the control plane node c1 and the worker w1. */
export const smallCluster = (setup?: Setup) =>
  Simulation.running({ controlPlane: 1, workers: 1, ...setup });

/** A run's drains, reboots, upgrades and resets, in order. */
export const disruptionsOf = ({ changes }: RunResult) =>
  changes.filter((change) => /^(drain|reboot|upgrade|upgradeKubernetes|reset) /.test(change));

/** What a preview prints. */
export const previewText = async (sim: Simulation) => formatPlan(await sim.preview()).join("\n");

/** Runs `pulumi up`, and asserts that it succeeds and that the nodes then match the stack. */
export async function converge(sim: Simulation, overrides?: Parameters<Simulation["up"]>[0]) {
  const run = await sim.up(overrides);
  expect([run.outcome, run.error]).toEqual(["succeeded", ""]);
  expect(sim.differences()).toEqual([]);
  return run;
}

/** Asserts that a run failed with this error before it changed a machine or evicted a pod. */
export function expectStopped({ error, changes }: RunResult, reason: RegExp | string): void {
  expect(error).toMatch(reason);
  expect(changes).toEqual([]);
}

/** Until the test ends, rewrites the API servers' answers for the matching paths. */
export function rewriteApi(pattern: RegExp, rewrite: (answer: Json) => Json): void {
  const { prototype } = FakeKubernetes;
  const original = prototype.request;
  prototype.request = function <T>(path: string, options?: RequestOptions) {
    const answer = original.call(this, path, options) as Promise<T>;
    return pattern.test(path) && options?.method !== "PATCH" ? answer.then(rewrite) : answer;
  };
  onTestFinished(() => void Object.assign(prototype, { request: original }));
}

/** Until the test ends, rewrites the answers of a Talos call. */
export function rewriteTalos<
  Method extends keyof TalosClient,
  Answer = Awaited<ReturnType<Required<TalosClient>[Method]>>,
>(method: Method, rewrite: (answer: NoInfer<Answer>) => NoInfer<Answer>): void {
  const prototype: Json = FakeTalos.prototype;
  const original = prototype[method];
  prototype[method] = function (...args: unknown[]) {
    return original.apply(this, args).then(rewrite);
  };
  onTestFinished(() => void Object.assign(prototype, { [method]: original }));
}

/** Returns a function that throws `error`, to make a simulated API call fail. */
export const throwing = (error: Error) => (): never => {
  throw error;
};

/**
 * Kills a command after its first API call, then on a fresh cluster after its second, and so on.
 * It is also killed before each mutating call, because it may have written local files since the
 * previous call. `check` runs after each kill.
 *
 * @returns The number of kills.
 */
export async function killAtEveryCall(
  arrange: () => Promise<Simulation>,
  command: (sim: Simulation) => Promise<RunResult>,
  check: (sim: Simulation) => Promise<void>,
): Promise<number> {
  let kills = 0;
  for (const moment of ["before", "after"] as const) {
    for (let nth = 0; ; nth++, kills++) {
      const sim = await arrange();
      let count = 0;
      const isDue = (_: string, mutates: boolean) =>
        (mutates || moment === "after") && count++ === nth;
      sim[moment](isDue, () => sim.kill());
      if ((await command(sim)).outcome !== "killed") break;
      await check(sim);
    }
  }
  return kills;
}

/** Fails with the simulation's history unless the run succeeded. */
export async function expectSuccess(sim: Simulation, run: Promise<RunResult>): Promise<RunResult> {
  const result = await run;
  sim.assert(result.outcome === "succeeded", `${result.outcome}: ${result.error}`);
  return result;
}

/** Makes the user decline every confirmation prompt. */
export function declineConsent({ user }: Simulation): void {
  user.askConsent = throwing(new UserError("declined"));
}
