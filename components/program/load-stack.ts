/** The start of the Pulumi program. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import * as pulumi from "@pulumi/pulumi";
import { parseCluster } from "../../lib/config/cluster.ts";
import { isSettingKey } from "../../lib/config/schema.ts";
import {
  readStackConfig,
  type Settings,
  secureValuesIn,
  settingsFrom,
} from "../../lib/config/settings.ts";
import type { PlannedStack } from "../../lib/operations/plan-stack.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { registerSecrets } from "../../lib/util/redact.ts";
import { readConfirmedPreviews } from "./binding.ts";
import { log, throwForPulumi } from "./log.ts";
import { createPlanner } from "./planner.ts";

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
   * @throws {pulumi.RunError} If the plan refuses a change.
   * @internal
   */
  plan(): Promise<PlannedStack>;
}

/**
 * Reads the selected stack's configuration, patches, apps and secrets. Call it before creating any
 * resource, so that a mistake in them stops the run before anything changes.
 *
 * @throws {pulumi.RunError} If a file is invalid or the secrets cannot be read.
 */
export function loadStack(): Promise<LoadedStack> {
  return loadSelectedStack().catch(throwForPulumi);
}

async function loadSelectedStack(): Promise<LoadedStack> {
  const previews = readConfirmedPreviews();
  const settings = readSettings();
  const secureValues = readSecureValues();
  registerSecrets(secureValues);
  const cluster = parseCluster(settings);
  const plan = await createPlanner(settings, cluster, secureValues, previews);
  return {
    clusterName: cluster.clusterName,
    endpoint: cluster.endpoint,
    imageFactoryUrl: cluster.imageFactoryUrl,
    nodes: cluster.nodes.map(({ hostname, role, address, arch }) => ({
      hostname,
      role,
      address,
      arch,
    })),
    plan: () => plan().catch(throwForPulumi),
  };
}

function readSettings(): Settings {
  const config = pulumi.runtime.allConfig();
  const projectPrefix = `${pulumi.getProject()}:`;
  for (const key of projectPrefix === prefix ? [] : Object.keys(config)) {
    if (!key.startsWith(projectPrefix) || !isSettingKey(key.slice(projectPrefix.length))) continue;
    log("warn", `${key} is ignored. Cluster settings start with "${prefix}" in every project.`);
  }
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
