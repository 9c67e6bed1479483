/** Plans a whole stack, nodes and apps, against the real cluster. */

import type { OpenedStack } from "../config/load.ts";
import { kubernetesCredentials, talosCredentials } from "../config/secrets/certificates.ts";
import { absentApps, type ObservedApps, observeApps } from "../releases/observe.ts";
import { type Connection, connect, type RealContext } from "../rollout/connect.ts";
import { declare, settingsOf } from "../rollout/declare.ts";
import type { Declared } from "../rollout/model/declared.ts";
import { addAppFindings } from "../rollout/model/plan.ts";
import { orUnknown } from "../rollout/model/wait.ts";
import { isCniHealthy } from "../rollout/observe/cni.ts";
import type { Limits } from "../rollout/plan/limits.ts";
import type { PlannedRun } from "../rollout/plan/plan.ts";
import { planRun } from "../rollout/plan-run.ts";

/** The plan for a stack's nodes and apps, with its inputs. */
export interface PlannedStack extends PlannedRun {
  /** The user's files, with their secrets. */
  readonly stack: OpenedStack;
  readonly declared: Declared;
  readonly apps: ObservedApps;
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
 * @param confirmed - The limits of the previews that bind this run, oldest first.
 */
export async function planStack(
  context: RealContext,
  stack: OpenedStack,
  mode: "up" | "preview",
  confirmed: readonly Limits[] = [],
): Promise<PlannedStack> {
  const declared = declare(stack);
  const { plan, observed, hasSnapshot } = await planRun(context, declared, mode, confirmed);
  const { api } = observed;
  const apps = plan.isNewCluster
    ? absentApps(stack)
    : await observeApps(api.state === "ready" ? context.kubernetes(api.address) : undefined, stack);
  const cniState = await readCniState(context, { plan, observed });
  return {
    stack,
    declared,
    observed,
    hasSnapshot,
    apps,
    cniState,
    plan: addAppFindings(plan, apps),
  };
}

async function readCniState(
  context: RealContext,
  { plan, observed: { api } }: PlannedRun,
): Promise<PlannedStack["cniState"]> {
  if (api.state !== "ready" || (plan.actions.length === 0 && !plan.kubernetesUpgrade))
    return undefined;
  // Without an answer, the releases wait.
  const isHealthy = await orUnknown(isCniHealthy(context.kubernetes(api.address), api.nodes));
  return isHealthy === false ? "missing-or-unhealthy" : "healthy";
}
