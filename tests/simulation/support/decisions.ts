/**
 * Fixtures for the tables that test guarantee 6: a check that gets no answer never permits an action.
 * Each input of a decision is in turn True, False, Unknown and absent.
 */
import type { Service } from "../../../lib/clients/talos/api.ts";
import type { Context } from "../../../lib/rollout/model/context.ts";
import type { NodeSpec } from "../../../lib/rollout/model/declared.ts";
import { StopError } from "../../../lib/rollout/stop/error.ts";
import { RetryableError } from "../../../lib/util/errors.ts";
import { noAnswer } from "../model/process.ts";
import type { Simulation } from "../simulation.ts";
import { rewriteNode, rewriteTalos } from "./helpers.ts";

/** What is known about one input. `Unknown` is a request without an answer, unless it is a status. */
export type Input = "True" | "False" | "Unknown" | "absent";

/** A check passes, asks to be repeated, or ends the run. */
export type Outcome = "permits" | "waits" | "stops";

/** Returns the rows `[input, outcome]` for the outcomes of True, False, Unknown and absent. */
export const rowsOf = <T>(...outcomes: [T, T, T, T]) =>
  (["True", "False", "Unknown", "absent"] as const).map((input, index): [Input, T] => [
    input,
    outcomes[index] as T,
  ]);

/** Runs `ask` as a process of the simulation, and returns its result. */
export async function answerOf<T>(sim: Simulation, ask: (context: Context) => Promise<T>) {
  let answer: T | undefined;
  const { error } = await sim.command(async (context) => {
    answer = await ask(context);
  });
  if (error) throw new Error(error);
  return answer as T;
}

/** Runs a check once, and returns its outcome. */
export const outcomeOf = (sim: Simulation, check: (context: Context) => Promise<unknown>) =>
  answerOf(sim, (context) =>
    check(context).then(
      (): Outcome => "permits",
      (error): Outcome => {
        if (error instanceof StopError) return "stops";
        if (error instanceof RetryableError) return "waits";
        throw error;
      },
    ),
  );

/** Returns a node as the stack declares it. */
export const declaredNode = (sim: Simulation, hostname: string) =>
  sim.stack.declare().nodes.find((node) => node.hostname === hostname) as NodeSpec;

/** Makes the next run's calls that begin with this text get no answer. */
export function ignoreCalls(sim: Simulation, prefix: string): void {
  sim.onEveryCall((call) => {
    if (call.startsWith(prefix)) throw noAnswer;
  });
}

/** Until the test ends, sets the status of a Node's condition `Ready`, or removes the condition. */
export function setNodeReady(hostname: string, status: Input): void {
  const conditions = status === "absent" ? [] : [{ type: "Ready", status }];
  rewriteNode(hostname, (node) => ({ ...node, status: { ...node.status, conditions } }));
}

/** Until the test ends, changes what Talos says about a service. `absent` removes the service. */
export function setService(
  sim: Simulation,
  hostname: string,
  name: string,
  fields: Partial<Service> | "absent",
): void {
  rewriteTalos("services", (services, address) =>
    services.flatMap((service) => {
      if (address !== sim.machine(hostname).address || service.name !== name) return service;
      return fields === "absent" ? [] : { ...service, ...fields };
    }),
  );
}

/** Makes Talos report a service as healthy or unhealthy, give no answer, or omit the service. */
export function setServiceHealth(sim: Simulation, hostname: string, name: string, input: Input) {
  if (input === "Unknown") ignoreCalls(sim, `services ${hostname}`);
  else if (input === "False") setService(sim, hostname, name, { healthy: false, failing: true });
  else if (input === "absent") setService(sim, hostname, name, "absent");
}
