/** The start of the Pulumi program. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import * as pulumi from "@pulumi/pulumi";
import { assertStopsOnError, recordPulumiInvocation } from "../../lib/clients/pulumi-process.ts";
import { parseCluster } from "../../lib/config/cluster.ts";
import type { Cluster } from "../../lib/config/schema.ts";
import {
  readStackConfig,
  type Settings,
  secureValuesIn,
  settingsFrom,
  warnOfMissingPrefix,
} from "../../lib/config/settings.ts";
import type { PlannedStack } from "../../lib/operations/plan-stack.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { registerCredentials, registerSecrets } from "../../lib/util/redact.ts";
import { type ClusterNode, describeNodes, schematicSubmitter } from "../cluster-node.ts";
import { readConfirmedPreviews } from "./binding.ts";
import { log, throwForPulumi } from "./log.ts";
import { isMocked, readMockedSettings } from "./mocks.ts";
import { oncePerRun } from "./once-per-run.ts";
import { createPlanner } from "./planner.ts";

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
   * Compares the stack with the cluster, without changing the cluster. Under mocks, there is no
   * cluster and no plan.
   *
   * @throws {pulumi.RunError} If the plan refuses a change.
   * @internal
   */
  plan(): Promise<PlannedStack | undefined>;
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
  const plan = await createPlanner(settings, cluster, secureValues, previews);
  return {
    ...describeCluster(cluster),
    nodes: describeNodes(cluster, schematicSubmitter(cluster.imageFactoryUrl, secureValues)),
    plan: () => plan().catch(throwForPulumi),
  };
});

function loadMockedStack(): LoadedStack {
  const cluster = parseCluster(readMockedSettings(readSettings()));
  return {
    ...describeCluster(cluster),
    nodes: describeNodes(cluster, ({ id }) => pulumi.output(id)),
    plan: async () => undefined,
  };
}

function describeCluster({ clusterName, endpoint, imageFactoryUrl }: Cluster) {
  return { clusterName, endpoint, imageFactoryUrl };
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
