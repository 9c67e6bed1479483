/** What the program does before it registers the cluster: load, observe and plan. */

import * as pulumi from "@pulumi/pulumi";
import { UserError } from "../clients/errors.ts";
import { findTool } from "../clients/tools.ts";
import { prefetchCharts } from "../config/charts.ts";
import { checkTools, toolsToOpen } from "../config/check-tools.ts";
import { type OpenedStack, openStack, readStack, type Stack } from "../config/load.ts";
import { declaredTalosVersions } from "../config/node-versions.ts";
import { projectRoot } from "../config/paths.ts";
import { type Cluster, isSettingKey, parseCluster } from "../config/schema.ts";
import type { Bundle } from "../config/secrets.ts";
import { settingsFrom } from "../config/stack-config.ts";
import { pendingInstalls } from "../rollout/apps/observe.ts";
import {
  type PendingObservation,
  type PlannedStack,
  planStack,
  startObserving,
} from "../rollout/plan-stack.ts";
import { safeMessageOf } from "../rollout/progress/events.ts";
import { logRefusedRun } from "./progress.ts";
import { reportPlan } from "./report.ts";

/** The stack's keys have this prefix, whatever the project is called. */
const prefix = "phoebe:";

/** A declared node, with what a program needs to create its machine. */
export interface ClusterNode {
  /** Also the name of the Kubernetes Node. */
  readonly hostname: string;
  /** Whether the node runs etcd and the Kubernetes control plane. */
  readonly role: "controlplane" | "worker";
  /** The IP address of the node's Talos API. */
  readonly address: string;
  /** The CPU architecture. */
  readonly arch: "amd64" | "arm64";
}

/** The selected stack, validated. Its properties hold no secrets. */
export interface LoadedStack {
  /** The value of `phoebe:clusterName`. */
  readonly clusterName: string;
  /** The URL of the Kubernetes API, such as `https://192.168.1.10:6443`. */
  readonly endpoint: string;
  /** The URL of the Image Factory that builds the nodes' images. */
  readonly imageFactoryUrl: string;
  /** The entries of `phoebe:nodes`. */
  readonly nodes: readonly ClusterNode[];
  /**
   * Compares the stack with the cluster, without changing the cluster.
   *
   * @param observeAgain - Discards what was observed while the stack was loading.
   * @throws {pulumi.RunError} If the plan refuses a change.
   * @internal
   */
  plan(observeAgain: boolean): Promise<PlannedStack>;
}

/**
 * Reads the selected stack's configuration, patches, apps and secrets. Call it before creating any
 * resource, so that a mistake in them stops the run before anything changes.
 *
 * @throws {pulumi.RunError} If a file is invalid or the secrets cannot be read.
 */
export async function loadStack(): Promise<LoadedStack> {
  const declared = await readSelectedStack().catch(throwAsRunError);
  const refuse = (error: unknown) => {
    logRefusedRun(
      declared,
      error instanceof pulumi.RunError ? error.message : safeMessageOf(error),
    );
    return throwAsRunError(error);
  };
  const { stack, observation } = await openAndObserve(declared).catch(refuse);
  return {
    clusterName: stack.clusterName,
    endpoint: stack.endpoint,
    imageFactoryUrl: stack.imageFactoryUrl,
    nodes: stack.nodes.map(({ hostname, role, address, arch }) => ({
      hostname,
      role,
      address,
      arch,
    })),
    plan: (observeAgain) =>
      planAndReport(stack, observeAgain ? undefined : observation).catch(refuse),
  };
}

/** Rethrows a `UserError` as a `RunError`, which Pulumi prints without a stack trace. */
function throwAsRunError(error: unknown): never {
  throw error instanceof UserError ? new pulumi.RunError(error.message) : error;
}

const log = (line: string) => void pulumi.log.info(line, undefined, undefined, true);

async function readSelectedStack(): Promise<Stack> {
  const config = pulumi.runtime.allConfig();
  const projectPrefix = `${pulumi.getProject()}:`;
  for (const key of projectPrefix === prefix ? [] : Object.keys(config)) {
    if (!key.startsWith(projectPrefix) || !isSettingKey(key.slice(projectPrefix.length))) continue;
    pulumi.log.warn(`${key} is ignored. Cluster settings start with "${prefix}" in every project.`);
  }

  const settings = settingsFrom(config);
  await checkProgramTools(parseCluster(settings));
  return readStack(projectRoot, `Pulumi.${pulumi.getStack()}.yaml`, settings);
}

async function checkProgramTools(cluster: Cluster): Promise<void> {
  const isPreview = pulumi.runtime.isDryRun();
  const tools = toolsToOpen(projectRoot, cluster);
  if (cluster.apps.length > 0) tools.push("helm");
  if (!isPreview) tools.push("kubectl");
  // A preview changes nothing, so it skips the slow version checks if all tools are installed.
  if (!isPreview || !tools.every(findTool))
    await checkTools(tools, declaredTalosVersions(cluster).at(-1));
}

/**
 * Reads the stack's secrets and completes its machine configs. To save time, the observation (the
 * first read of the cluster's state) starts as soon as the secrets are available.
 */
async function openAndObserve(declared: Stack) {
  let observation: PendingObservation | undefined;
  const onSecrets = (bundle: Bundle) => {
    observation = startObserving(declared, bundle, { log });
  };
  const stack = await openStack(projectRoot, declared, { onSecrets });
  for (const warning of stack.warnings) pulumi.log.warn(warning);
  return { stack, observation };
}

async function planAndReport(
  stack: OpenedStack,
  started?: PendingObservation,
): Promise<PlannedStack> {
  const mode = pulumi.runtime.isDryRun() ? "preview" : "up";
  const observation = started ?? startObserving(stack, stack.bundle, { log });
  const planned = await planStack(stack, mode, observation);
  // A preview without refusals prints its plan later, once resource hooks have read the previous
  // run's inputs from Pulumi's state.
  if (mode === "up" || planned.plan.refusals.length > 0) reportPlan(planned.plan);
  // Find out about a missing chart before any machine is installed.
  if (planned.plan.isNewCluster)
    await prefetchCharts(projectRoot, stack, pendingInstalls(stack, planned.apps));
  return planned;
}
