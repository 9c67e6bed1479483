/** Plans a whole stack, nodes and apps, against the real cluster. */
import { kubernetesCredentials, talosCredentials } from "../config/certificates.ts";
import type { OpenedStack } from "../config/load.ts";
import { type ObservedApps, observeApps } from "./apps/observe.ts";
import { type Connection, connect, type RealContext } from "./connect.ts";
import { declare, settingsOf } from "./declare.ts";
import type { Declared } from "./declared.ts";
import { type PlannedRun, planRun } from "./plan-run.ts";
import { addAppFindings } from "./plan-types.ts";

export interface PlannedStack extends PlannedRun {
  /** The user's files, with their secrets. */
  readonly stack: OpenedStack;
  readonly declared: Declared;
  readonly apps: ObservedApps;
}

type Options = Pick<Connection, "log" | "signal">;

/** A context for commands that apply steps. Talos issues its Kubernetes credentials. */
export async function connectStack(
  stack: OpenedStack,
  options: Options = {},
): Promise<RealContext> {
  return connect(settingsOf(stack), { ...options, talos: await talosCredentials(stack.bundle) });
}

/** Changes nothing. The caller has to stop if the plan has refusals. */
export async function planStack(
  stack: OpenedStack,
  mode: "up" | "preview",
  options: Options = {},
): Promise<PlannedStack> {
  const declared = declare(stack);
  const [talos, kubernetes] = await Promise.all([
    talosCredentials(stack.bundle),
    kubernetesCredentials(stack.bundle),
  ]);
  const context = connect(declared.cluster, { ...options, talos, kubernetes });

  const { plan, observed, hasSnapshot } = await planRun(context, declared, mode);
  const { api } = observed;
  const apps = await observeApps(
    api.state === "ready" ? context.kubernetes(api.address) : undefined,
    stack,
  );
  return { stack, declared, observed, hasSnapshot, apps, plan: addAppFindings(plan, apps) };
}
