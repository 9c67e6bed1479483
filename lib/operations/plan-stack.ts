/** Plans a whole stack, nodes and apps, against the real cluster. */

import type { OpenedStack, Stack } from "../config/load.ts";
import type { Bundle } from "../config/secrets/bundle.ts";
import { kubernetesCredentials, talosCredentials } from "../config/secrets/certificates.ts";
import { absentApps, type ObservedApps, observeApps } from "../releases/observe.ts";
import { type Connection, connect, type RealContext } from "../rollout/connect.ts";
import { declare, settingsOf } from "../rollout/declare.ts";
import type { Declared } from "../rollout/model/declared.ts";
import { addAppFindings } from "../rollout/model/plan.ts";
import { type Observed, observeBasics } from "../rollout/observe/observe.ts";
import { type PlannedRun, planRun } from "../rollout/plan/run.ts";

/** The plan for a stack's nodes and apps, with its inputs. */
export interface PlannedStack extends PlannedRun {
  /** The user's files, with their secrets. */
  readonly stack: OpenedStack;
  readonly declared: Declared;
  readonly apps: ObservedApps;
}

type Options = Pick<Connection, "log" | "signal">;

/** Creates the API clients for a CLI command. Their Kubernetes credentials come from Talos. */
export function connectStack(stack: OpenedStack, options: Options = {}): RealContext {
  return connect(settingsOf(stack), { ...options, talos: talosCredentials(stack.bundle) });
}

/**
 * A first read of the nodes and the Kubernetes API that is running in the background, with the
 * clients that it uses.
 */
export interface PendingObservation {
  readonly context: RealContext;
  readonly result: Promise<Observed>;
}

/** Starts to read the cluster. It needs the secrets, but no machine config. */
export function startObserving(
  stack: Stack,
  bundle: Bundle,
  options: Options = {},
): PendingObservation {
  const talos = talosCredentials(bundle);
  const kubernetes = kubernetesCredentials(bundle);
  const context = connect(settingsOf(stack), { ...options, talos, kubernetes });
  const result = observeBasics(context, stack.nodes);
  // Avoid an unhandled rejection. `planStack` awaits the result later, and reports any failure.
  result.catch(() => {});
  return { context, result };
}

/**
 * Plans nodes and apps, without changing them. The caller must stop if the plan has `refusals`,
 * which are unsafe changes.
 */
export async function planStack(
  stack: OpenedStack,
  mode: "up" | "preview",
  started?: PendingObservation,
): Promise<PlannedStack> {
  const { context, result } = started ?? startObserving(stack, stack.bundle);
  const declared = declare(stack);
  const { plan, observed, hasSnapshot } = await planRun(context, declared, mode, result);
  const { api } = observed;
  const apps = plan.isNewCluster
    ? absentApps(stack)
    : await observeApps(api.state === "ready" ? context.kubernetes(api.address) : undefined, stack);
  return { stack, declared, observed, hasSnapshot, apps, plan: addAppFindings(plan, apps) };
}
