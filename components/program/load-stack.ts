/** The start of the Pulumi program. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import * as pulumi from "@pulumi/pulumi";
import { assertStopsOnError, recordPulumiInvocation } from "../../lib/clients/pulumi-process.ts";
import { parseCluster } from "../../lib/config/cluster.ts";
import { fromProgram, listAwaitedNodes } from "../../lib/config/from-program.ts";
import type { Cluster } from "../../lib/config/schema.ts";
import {
  readStackConfig,
  type Settings,
  secureValuesIn,
  settingsFrom,
  warnOfMissingPrefix,
} from "../../lib/config/settings.ts";
import type { PlannedStack } from "../../lib/operations/plan-stack.ts";
import { UserError } from "../../lib/util/errors.ts";
import { docLink, projectRoot } from "../../lib/util/paths.ts";
import { registerCredentials, registerSecrets } from "../../lib/util/redact.ts";
import { type ClusterNode, describeNodes, schematicSubmitter } from "../cluster-node.ts";
import { assertArgsFit, type ProgramArgs } from "../machines.ts";
import { readConfirmedPreviews } from "./binding.ts";
import { log, throwForPulumi } from "./log.ts";
import { isMocked, readMockedSettings } from "./mocks.ts";
import { oncePerRun } from "./once-per-run.ts";
import { createPlanner } from "./planner.ts";

/** The selected stack, validated. Its properties hold no secrets. */
export interface LoadedStack {
  /** The value of `phoebe:clusterName`. */
  readonly clusterName: string;
  /**
   * The URL of the Kubernetes API, such as `https://192.168.1.10:6443`.
   *
   * @throws {pulumi.RunError} When read, if it is `from-program`.
   */
  readonly endpoint: string;
  /** The URL of the Image Factory that builds the nodes' images. */
  readonly imageFactoryUrl: string;
  /** The entries of `phoebe:nodes`. */
  readonly nodes: readonly ClusterNode[];
}

/**
 * Compares a stack with the cluster, without changing the cluster. Under mocks, there is no cluster
 * and no plan.
 */
type Plan = () => Promise<PlannedStack | undefined>;

/** Checks the arguments of `TalosCluster` at once, and returns the function that plans with them. */
type Prepare = (args: ProgramArgs) => Plan;

const loadedStacks = new WeakMap<LoadedStack, Prepare>();

/**
 * Makes a stack known to `prepareCluster`, and freezes it.
 *
 * @internal
 */
export function registerStack(stack: LoadedStack, prepare: Prepare): LoadedStack {
  for (const part of [stack, stack.nodes, ...stack.nodes]) Object.freeze(part);
  loadedStacks.set(stack, prepare);
  return stack;
}

/**
 * Checks the arguments of `TalosCluster`, and returns the function that plans with them.
 *
 * @throws {pulumi.RunError} If `stack` is not the result of `loadStack`, or the other arguments do
 *   not fit it. The returned function throws it if the plan refuses a change.
 * @internal
 */
export function prepareCluster(stack: LoadedStack, args: ProgramArgs): Plan {
  try {
    const plan = loadedStacks.get(stack)?.(args);
    if (plan) return () => plan().catch(throwForPulumi);
    throw new UserError(
      "TalosCluster takes only the object that await loadStack() returns, and no copy of it. " +
        "The stack file declares the nodes. To take their addresses from the program, see " +
        `${docLink("guides/extend-the-program.md#create-the-machines")}.`,
    );
  } catch (error) {
    return throwForPulumi(error);
  }
}

/**
 * Reads the selected stack's configuration, patches, apps and secrets. Call it before creating any
 * resource, so that a mistake in them stops the run before anything changes. Further calls return
 * the same stack.
 *
 * In a unit test under `pulumi.runtime.setMocks`, it reads only the mocked stack's file and its
 * schematics. It then opens no connection, and needs no secrets or tools. Values from
 * `pulumi.runtime.setConfig` override the file's.
 *
 * @throws {pulumi.RunError} If a file is invalid, the secrets cannot be read, or `setMocks` was
 *   called in a real run.
 */
export async function loadStack(): Promise<LoadedStack> {
  try {
    return isMocked() ? loadMockedStack() : await loadSelectedStack();
  } catch (error) {
    return throwForPulumi(error);
  }
}

// Load only once: reading the preview's file deletes it, so a second load would find no limits.
const loadSelectedStack = oncePerRun(async (): Promise<LoadedStack> => {
  registerCredentials(process.env);
  recordPulumiInvocation();
  assertStopsOnError();
  const previews = readConfirmedPreviews();
  const settings = readSettings();
  const secureValues = readSecureValues();
  registerSecrets(secureValues);
  const cluster = parseCluster(settings);
  const planner = await createPlanner(settings, cluster, secureValues, previews);
  const nodes = describeNodes(cluster, schematicSubmitter(cluster.imageFactoryUrl, secureValues));
  return registerStack(describeStack(settings, cluster, nodes), (args) => {
    assertArgsFit(settings, cluster, args);
    planner.assertProtected(args);
    return () => planner.plan(args);
  });
});

function loadMockedStack(): LoadedStack {
  const settings = readMockedSettings(readSettings());
  const cluster = parseCluster(settings);
  const nodes = describeNodes(cluster, ({ id }) => pulumi.output(id));
  return registerStack(describeStack(settings, cluster, nodes), (args) => {
    assertArgsFit(settings, cluster, args);
    return async () => undefined;
  });
}

function describeStack(settings: Settings, cluster: Cluster, nodes: ClusterNode[]): LoadedStack {
  const { clusterName, endpoint, imageFactoryUrl } = cluster;
  const stack = { clusterName, endpoint, imageFactoryUrl, nodes };
  if (settings.endpoint === fromProgram) withhold(stack, "endpoint", "The endpoint");
  const awaited = listAwaitedNodes(settings);
  for (const node of nodes.filter(({ hostname }) => awaited.includes(hostname)))
    withhold(node, "address", `The address of ${node.hostname}`);
  return stack;
}

/** Makes a property throw when it is read, so that no program uses a placeholder. */
function withhold<T extends object>(object: T, key: keyof T, name: string): void {
  const message = `${name} is ${fromProgram}, so loadStack() does not have it. Use your own Output.`;
  const get = () => throwForPulumi(new UserError(message));
  Object.defineProperty(object, key, { get, enumerable: false });
}

function readSettings(): Settings {
  const config = pulumi.runtime.allConfig();
  for (const warning of warnOfMissingPrefix(config, pulumi.getProject())) log("warn", warning);
  return settingsFrom(config);
}

/** Lists the values of the `secure:` settings. The language host names their keys. */
function readSecureValues(): string[] {
  const keys: string[] = JSON.parse(process.env.PULUMI_CONFIG_SECRET_KEYS || "[]") ?? [];
  const decrypted = settingsFrom(
    Object.fromEntries(keys.map((key) => [key, pulumi.runtime.getConfig(key)])),
  );
  if (Object.keys(decrypted).length === 0) return [];
  // With --config-file, the stack may have no file of its own.
  const file = `Pulumi.${pulumi.getStack()}.yaml`;
  const hasFile = existsSync(join(projectRoot, file));
  return secureValuesIn(decrypted, hasFile ? readStackConfig(projectRoot, file) : undefined);
}
