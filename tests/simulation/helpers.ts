/** Assertions and situations that the named tests share. */
import { expect, onTestFinished } from "vitest";
import type { RequestOptions } from "../../clients/kubernetes.ts";
import type { TalosClient } from "../../clients/talos.ts";
import { formatPlan } from "../../rollout/format.ts";
import { FakeKubernetes } from "./model/kubernetes-api.ts";
import type { Json } from "./model/machine-config.ts";
import { FakeTalos } from "./model/talos-api.ts";
import type { RunResult } from "./operator.ts";
import { type Setup, Simulation } from "./simulation.ts";

/** A running cluster of c1 and w1, unless the setup says otherwise. */
export const smallCluster = (setup?: Setup) =>
  Simulation.running({ controlPlane: 1, workers: 1, ...setup });

/** A run's drains, reboots, upgrades and resets, in order. */
export const disruptionsOf = ({ changes }: RunResult) =>
  changes.filter((change) => /^(drain|reboot|upgrade|upgradeKubernetes|reset) /.test(change));

/** What a preview prints. */
export const previewText = async (sim: Simulation) => formatPlan(await sim.preview()).join("\n");

/** Runs `up`, which has to leave the nodes as declared. */
export async function converge(sim: Simulation, overrides?: Parameters<Simulation["up"]>[0]) {
  const run = await sim.up(overrides);
  expect([run.outcome, run.error]).toEqual(["succeeded", ""]);
  expect(sim.differences()).toEqual([]);
  return run;
}

/** The run ended with this error before it changed a machine or evicted a pod. */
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

/** For hooks and rewrites that fail a call. */
export const throwing = (error: Error) => (): never => {
  throw error;
};
