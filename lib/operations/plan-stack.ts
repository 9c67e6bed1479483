/** Plans a whole stack, nodes and apps, against the real cluster. */

import type { OpenedStack } from "../config/load.ts";
import { kubernetesCredentials, talosCredentials } from "../config/secrets/certificates.ts";
import { type ObservedFlux, observeFlux } from "../releases/flux/observe.ts";
import { absentApps, type ObservedApps, observeApps } from "../releases/observe.ts";
import { type Connection, connect, type RealContext } from "../rollout/connect.ts";
import { declare, settingsOf } from "../rollout/declare.ts";
import { orUnknown } from "../rollout/model/wait.ts";
import { isCniHealthy } from "../rollout/observe/cni.ts";
import { isNewCluster } from "../rollout/observe/observe.ts";
import { observeRun } from "../rollout/observe-run.ts";
import type { Limits } from "../rollout/plan/limits.ts";
import { type PlannedRun, plan } from "../rollout/plan/plan.ts";
import { findRunningSchematics } from "./running-schematics.ts";

/** The plan for a stack's nodes and apps, with its inputs. */
export interface PlannedStack extends PlannedRun {
  /** The user's files, with their secrets. */
  readonly stack: OpenedStack;
  readonly apps: ObservedApps;
  /** Undefined if there is no Kubernetes API to ask. */
  readonly flux?: ObservedFlux;
  /**
   * Decides whether the releases wait for the nodes. Undefined if no node changes, or if there is
   * no Kubernetes API to ask, as in a new cluster.
   */
  readonly cniState?: "healthy" | "missing-or-unhealthy";
}

type Options = Pick<Connection, "log" | "signal">;

/** Creates the API clients for a CLI command. Their Kubernetes credentials come from Talos. */
export function connectStack(stack: OpenedStack, options: Options = {}): RealContext {
  return connect(settingsOf(stack), { ...options, talos: talosCredentials(stack.bundle) });
}

/**
 * Creates the API clients for reading a cluster. Their Kubernetes credentials come from the secrets
 * bundle, so the Kubernetes API can be read while Talos does not answer.
 */
export function connectToObserve(stack: OpenedStack, options: Options = {}): RealContext {
  const talos = talosCredentials(stack.bundle);
  const kubernetes = kubernetesCredentials(stack.bundle);
  return connect(settingsOf(stack), { ...options, talos, kubernetes });
}

/**
 * Plans nodes and apps, without changing them. The caller must stop if the plan has `refusals`.
 *
 * @param confirmed - What each preview that the user has confirmed allows this run to do, oldest
 *   first.
 */
export async function planStack(
  context: RealContext,
  stack: OpenedStack,
  mode: "up" | "preview",
  confirmed: readonly Limits[] = [],
): Promise<PlannedStack> {
  const nodes = await observeRun(context, declare(stack), mode, confirmed);
  const { observed } = nodes;
  const { api } = observed;
  const client = api.state === "ready" ? context.kubernetes(api.address) : undefined;
  const [apps, flux, runningSchematics] = await Promise.all([
    isNewCluster(observed) ? absentApps(stack) : observeApps(client, stack),
    client && observeFlux(client, stack, context.clock.now()),
    findRunningSchematics(stack, observed),
  ]);
  const warnings = [...apps.warnings, ...(flux?.warnings ?? [])];
  const sources = { ...nodes, runningSchematics, apps: { ...apps, warnings } };
  const planned = { ...sources, plan: plan(sources) };
  return { ...planned, stack, flux, cniState: await readCniState(context, planned) };
}

async function readCniState(
  context: RealContext,
  { plan: { work }, observed: { api } }: PlannedRun,
): Promise<PlannedStack["cniState"]> {
  if (api.state !== "ready" || (work.actions.length === 0 && !work.kubernetesUpgrade))
    return undefined;
  // If the CNI cannot be read, assume that it is healthy, so that the releases wait for the nodes.
  const isHealthy = await orUnknown(isCniHealthy(context.kubernetes(api.address), api.nodes));
  return isHealthy === false ? "missing-or-unhealthy" : "healthy";
}
