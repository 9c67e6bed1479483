/** Assertions and fixtures for the hand-written simulation tests. */

import { expect, onTestFinished } from "vitest";
import { formatStatus } from "../../../cli/status/format.ts";
import type { StackStatus } from "../../../cli/status/read.ts";
import type { RequestOptions } from "../../../lib/clients/kubernetes/client.ts";
import type {
  EtcdStatus,
  MachineStatus,
  Service,
  TalosClient,
} from "../../../lib/clients/talos/api.ts";
import type { CheckName } from "../../../lib/config/checks.ts";
import { readOverrides } from "../../../lib/rollout/connect.ts";
import { formatPlan } from "../../../lib/rollout/format/plan.ts";
import { gatesThatNeedApi } from "../../../lib/rollout/gates/select.ts";
import { cordonLabel, type StateUpdate } from "../../../lib/rollout/model/node-state.ts";
import type { StopCode } from "../../../lib/rollout/stop/catalog.ts";
import type { Remedy } from "../../../lib/rollout/stop/remedy.ts";
import type { NodeChanged, Stop } from "../../../lib/rollout/stop/stop.ts";
import { UserError } from "../../../lib/util/errors.ts";
import { FakeKubernetes } from "../model/kubernetes-api.ts";
import type { Machine } from "../model/machine.ts";
import type { Json } from "../model/machine-config.ts";
import { FakeTalos } from "../model/talos-api.ts";
import { type Setup, Simulation } from "../simulation.ts";
import { sampleOf } from "./sample.ts";
import { codesOf, instructionsOf, oneRunNamesOf, stackFileOverridesOf } from "./stops.ts";
import type { RunResult } from "./user.ts";

/** A running cluster. By default, it has the control plane node c1 and the worker w1. */
export const smallCluster = (setup?: Setup) =>
  Simulation.running({ controlPlane: 1, workers: 1, ...setup });

/** A run's drains, reboots, upgrades and resets, in order. */
export const disruptionsOf = ({ changes }: RunResult) =>
  changes.filter((change) => /^(drain|reboot|upgrade|reset) /.test(change));

/** The machines that run a harmful config or image. */
export const harmedIn = ({ cluster }: Simulation) =>
  cluster.machines.filter(({ harm }) => harm).map(({ hostname }) => hostname);

/** What a preview prints. */
export const previewText = async (sim: Simulation) => formatPlan(await sim.preview()).join("\n");

/** Runs `pulumi up`, and asserts that it succeeds and that the nodes then match the stack. */
export async function converge(sim: Simulation, overrides?: Parameters<Simulation["up"]>[0]) {
  const run = await sim.up(overrides);
  expect([run.outcome, run.error]).toEqual(["succeeded", ""]);
  expect(sim.differences()).toEqual([]);
  return run;
}

/** A part of a text. */
type Part = RegExp | string;

/** What a test expects of a stop, besides its code. */
interface StopDetails {
  /** The hostnames of all of its nodes. */
  readonly nodes?: readonly string[];
  /** Matched against its facts, one per line. */
  readonly fact?: Part;
  /** The check that one of its facts comes from. */
  readonly check?: CheckName;
  readonly about?: Part;
  /** What a wait that has timed out was for. */
  readonly waitedFor?: Part;
  /** All nodes that the rollout has changed, by the kind of change. */
  readonly changed?: Partial<Record<NodeChanged["kind"], readonly string[]>>;
  /** Some fields of one of the run's remedies. */
  readonly advice?: Partial<Remedy>;
  /** Matched against the remedies that have no other data than their sentence. */
  readonly instruction?: Part;
  /** Matched against the value that the run offers for `PHOEBE_ALLOW`. */
  readonly override?: Part;
  /** Matched against the overrides that the run advises for the stack file. */
  readonly permanentOverride?: Part;
}

/**
 * A stop's code, with a part of one of its facts or with other details. Or the check that has
 * refused the plan. A part of the error's text is for errors that have neither.
 */
export type Reason =
  | Part
  | readonly [code: StopCode, factOrDetails?: Part | StopDetails]
  | { readonly check: CheckName; readonly message?: Part };

const isPart = (value: unknown) => typeof value === "string" || value instanceof RegExp;

/** Asserts that a run failed for this reason. */
export function expectFailed(run: RunResult, reason: Reason): void {
  if (isPart(reason)) {
    expect(run.error).toMatch(reason);
    return;
  }
  if ("check" in reason) {
    expect(
      run.plan?.prevented.refusals.map(({ check }) => check),
      run.error,
    ).toContain(reason.check);
    if (reason.message) expect(run.error).toMatch(reason.message);
    return;
  }
  const [code, second = {}] = reason;
  const { nodes, changed, advice, check, ...parts } = isPart(second)
    ? ({ fact: second } as StopDetails)
    : second;
  expect(codesOf(run), run.error).toContain(code);
  const stops = run.stops.filter((stop) => stop.code === code);

  if (nodes)
    expect(
      stops.map((stop) => hostnamesOf(stop.nodes)),
      run.error,
    ).toContainEqual(nodes);
  if (changed) expect(stops.map(changedByKind), run.error).toContainEqual(changed);
  if (advice) expect(run.remedies, run.error).toContainEqual(expect.objectContaining(advice));
  const texts = {
    fact: stops.flatMap(({ facts = [] }) => facts).join("\n"),
    about: stops.map(({ about }) => about).join("\n"),
    waitedFor: stops.map(({ waited }) => waited?.what).join("\n"),
    instruction: instructionsOf(run).join("\n"),
    override: oneRunNamesOf(run).join(),
    permanentOverride: stackFileOverridesOf(run).join(),
  };
  if (check) expect(texts.fact).toContain(`[${check}]`);
  for (const [key, part] of Object.entries(parts))
    expect(texts[key as keyof typeof parts], run.error).toMatch(part);
}

const hostnamesOf = (nodes: readonly { hostname: string }[] = []) => [
  ...new Set(nodes.map(({ hostname }) => hostname)),
];

function changedByKind({ changed = [] }: Stop) {
  const groups = [...Map.groupBy(changed, ({ kind }) => kind)];
  return Object.fromEntries(groups.map(([kind, nodes]) => [kind, hostnamesOf(nodes)]));
}

/** Asserts that this check has refused the plan, and that the run offers this override. */
export function expectRefused(run: RunResult, check: CheckName, override: string): void {
  expectStopped(run, { check });
  expect(oneRunNamesOf(run)).toContain(override);
}

/** Asserts that a run failed for this reason before it changed a machine or evicted a pod. */
export function expectStopped(run: RunResult, reason: Reason): void {
  expectFailed(run, reason);
  expect(run.changes).toEqual([]);
}

/** Returns a list that receives the matching calls of the next run. */
export function recordCalls(sim: Simulation, pattern: RegExp): string[] {
  const calls: string[] = [];
  sim.onEveryCall((call) => pattern.test(call) && calls.push(call));
  return calls;
}

/** Wraps a function, so that the test fails if it is never called. */
function expectCalled<Args extends unknown[], T>(name: string, wrapped: (...args: Args) => T) {
  let isCalled = false;
  onTestFinished(() => expect(isCalled, `Never fired: ${name}`).toBe(true));
  return (...args: Args) => {
    isCalled = true;
    return wrapped(...args);
  };
}

/** Until the test ends, rewrites the API servers' answers for the matching paths. */
export function rewriteApi(pattern: RegExp, rewrite: (answer: Json) => Json): void {
  const { prototype } = FakeKubernetes;
  const original = prototype.answer;
  const tracked = expectCalled(`the rewrite of ${pattern}`, rewrite);
  prototype.answer = function <T>(path: string, options?: RequestOptions) {
    const answer = original.call(this, path, options) as Promise<T>;
    return pattern.test(path) && options?.method !== "PATCH" ? answer.then(tracked) : answer;
  };
  onTestFinished(() => void Object.assign(prototype, { answer: original }));
}

/** Until the test ends, rewrites a Node object wherever the API servers return it. */
export function rewriteNode(hostname: string, rewrite: (node: Json) => Json): void {
  const apply = (node: Json) => (node.metadata?.name === hostname ? rewrite(node) : node);
  rewriteApi(/^\/api\/v1\/nodes/, (answer) =>
    answer.items ? { items: answer.items.map(apply) } : apply(answer),
  );
}

type ArgumentsOf<Method extends keyof TalosClient> = Parameters<Required<TalosClient>[Method]>;

/** Until the test ends, rewrites the answers of a Talos call. `rewrite` also gets its arguments. */
export function rewriteTalos<
  Method extends keyof TalosClient,
  Answer = Awaited<ReturnType<Required<TalosClient>[Method]>>,
>(
  method: Method,
  rewrite: (answer: NoInfer<Answer>, ...args: ArgumentsOf<Method>) => NoInfer<Answer>,
): void {
  const prototype: Json = FakeTalos.prototype;
  const original = prototype[method];
  const tracked = expectCalled(`the rewrite of ${method}`, rewrite);
  prototype[method] = function (...args: ArgumentsOf<Method>) {
    return original.apply(this, args).then((answer: Answer) => tracked(answer, ...args));
  };
  onTestFinished(() => void Object.assign(prototype, { [method]: original }));
}

/** Until the test ends, overrides fields of the status that a machine's etcd member reports. */
export function rewriteEtcdStatus({ address }: Machine, fields: Partial<EtcdStatus>): void {
  rewriteTalos("etcdStatus", (status, asked) =>
    asked === address ? { ...status, ...fields } : status,
  );
}

/** Until the test ends, overrides fields of the status that Talos reports for a machine. */
export function rewriteMachineStatus({ address }: Machine, fields: Partial<MachineStatus>): void {
  rewriteTalos("machineStatus", (status, asked) =>
    asked === address ? { ...status, ...fields } : status,
  );
}

/** Until the test ends, overrides fields of the status that Talos reports for a service. */
export function rewriteService(machine: Machine, name: string, fields: Partial<Service>): void {
  rewriteTalos("services", (services, address) =>
    services.map((service) =>
      address === machine.address && service.name === name ? { ...service, ...fields } : service,
    ),
  );
}

/** Until the test ends, etcd lists a machine's member as one that does not vote yet. */
export function reportAsLearner({ hostname }: Machine): void {
  rewriteTalos("etcdMembers", (members) =>
    members.map((member) => ({ ...member, learner: member.hostname === hostname })),
  );
}

/** Gives the lease to a run on another computer, which does not renew it. */
export function giveLeaseToOtherRun({ cluster }: Simulation): void {
  const object = {
    metadata: {
      resourceVersion: cluster.nextId(),
      annotations: { "phoebe.dev/format": "1", "phoebe.dev/operator": "bob" },
    },
    spec: { holderIdentity: "bob/1=w9" },
  };
  cluster.lease = { object, holders: [], renewedAt: 0 };
}

/** Returns a function that throws `error`, to make a simulated API call fail. */
export const throwing = (error: Error) => (): never => {
  throw error;
};

/** Calls `listener` before and after each API call of the next run, with a running number. */
function onEveryMoment(sim: Simulation, listener: (moment: number) => unknown): void {
  let count = 0;
  sim.onEveryCall(() => listener(count++), "before");
  sim.onEveryCall(() => listener(count++), "after");
}

/**
 * Runs a command, and returns the moments at which a kill would leave something new behind: a
 * change, a log line, a local file or a step's result, or a cluster that has moved on by itself.
 */
async function findKillPoints(sim: Simulation, command: (sim: Simulation) => Promise<RunResult>) {
  const { cluster, user } = sim;
  const { onReconciled } = cluster;
  let reconciles = 0;
  cluster.onReconciled = () => {
    onReconciled();
    reconciles++;
  };

  const points: number[] = [];
  let last: unknown[] = [];
  onEveryMoment(sim, (moment) => {
    const { history, snapshots, memos } = cluster;
    const files = [user.restoreFile, snapshots.length, ...memos.values(), ...user.state.values()];
    const state = [history.length, reconciles, ...files];
    if (state.some((value, index) => value !== last[index])) points.push(moment);
    last = state;
  });
  await command(sim);
  return points;
}

/**
 * Kills a command at each API call that follows something new, each time on a fresh cluster.
 * `check` runs after each kill. Without `CI=true`, only every third of those calls is tried.
 *
 * @returns The number of kills.
 */
export async function killAtEveryCall(
  arrange: () => Promise<Simulation>,
  command: (sim: Simulation) => Promise<RunResult>,
  check: (sim: Simulation) => Promise<void>,
): Promise<number> {
  const points = sampleOf(await findKillPoints(await arrange(), command), 3);
  for (const point of points) {
    const sim = await arrange();
    onEveryMoment(sim, (moment) => moment === point && sim.kill());
    expect((await command(sim)).outcome).toBe("killed");
    await check(sim);
  }
  return points.length;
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

/** The value of `PHOEBE_ALLOW` that a run's stop offers. It fails if there is none. */
export function advisedSkips(run: RunResult): string[] {
  const names = oneRunNamesOf(run);
  expect(names, run.error).not.toEqual([]);
  return [...readOverrides({ PHOEBE_ALLOW: names.join() }).allow];
}

/** The skips for repairing these nodes while the Kubernetes API is down. */
export const skipsWithoutApi = (...hostnames: string[]) =>
  hostnames.flatMap((hostname) =>
    gatesThatNeedApi({ disruption: "reboot" }).map((gate) => `skip/${gate}/${hostname}`),
  );

/** Updates phoebe's record of a node as another run would, and the cordon with it. */
export function recordAsOtherRun(sim: Simulation, hostname: string, update: StateUpdate): void {
  const { cordoned, ...values } = update;
  sim.cluster.patchRecord(sim.nodeObject(hostname).metadata.uid, { format: "1", ...values });
  if (cordoned === undefined) return;
  const metadata = { labels: { [cordonLabel]: cordoned ? "true" : null } };
  sim.cluster.patchNode(hostname, { metadata, spec: { unschedulable: cordoned ? true : null } });
}

/** Kills `pulumi up` after a call, and waits until its lease has expired. */
export async function killUpAfter(sim: Simulation, call: string): Promise<void> {
  sim.after(call, () => sim.kill());
  expect((await sim.up()).outcome).toBe("killed");
  sim.wait(120);
}

/** Lists the nodes that a run has rebooted into another Talos image, in order. */
export const upgradedBy = (run: RunResult) =>
  disruptionsOf(run).flatMap((call) => /^upgrade (.*)/.exec(call)?.[1] ?? []);

/** Runs `action` between the plan of the next `pulumi up` and its first step. */
export function afterPlanning({ user }: Simulation, action: () => void): void {
  const tracked = expectCalled("the action after planning", action);
  user.follow = () => {
    user.follow = undefined;
    tracked();
    return () => {};
  };
}

/** What `phoebe status` prints, for a stack without releases. */
export async function statusText(sim: Simulation): Promise<string> {
  const status = { ...(await sim.status()), releases: [], flux: [] };
  return formatStatus(status as unknown as StackStatus).join("\n");
}
