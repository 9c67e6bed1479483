/** Validates the settings of a stack: each key by the schema, and then the keys together. */

import { hostOf } from "../util/address.ts";
import type { Problem } from "../util/config-error.ts";
import { ConfigError, parseWith } from "../util/config-error.ts";
import { isMapping } from "../util/values.ts";
import { findIncompatibility, findSupportWarning, minorOf } from "../util/versions.ts";
import { withProgramValues } from "./from-program.ts";
import { findNodeVersionProblem } from "./node-versions.ts";
import { isSameIdentifier, pinKeys } from "./pin.ts";
import type { Cluster } from "./schema.ts";
import { clusterSchema, secretsSourceOf } from "./schema.ts";

/** Returns the conflicts between values that are each valid. */
function findConflicts(cluster: Cluster): Problem[] {
  return [
    ...checkUniqueness(cluster),
    ...checkMaintenanceAddresses(cluster),
    ...checkPins(cluster),
    ...checkRoles(cluster),
    ...checkEndpoint(cluster),
    ...checkVersions(cluster),
  ];
}

function* checkUniqueness({ nodes }: Cluster): Generator<Problem> {
  for (const key of ["hostname", "address"] as const) {
    for (const [index, node] of nodes.entries()) {
      const first = nodes.findIndex((other) => other[key] === node[key]);
      if (first === index) continue;
      const detail = `is already used by nodes[${first}]`;
      yield { path: `nodes[${index}].${key}`, value: node[key], detail };
    }
  }
}

/**
 * Reports each `maintenanceAddress` (a machine's IP before installation) that is already in use.
 * With a shared address, one machine could be installed with the config of another node.
 */
function* checkMaintenanceAddresses({ nodes }: Cluster): Generator<Problem> {
  for (const [index, { maintenanceAddress: value }] of nodes.entries()) {
    if (!value) continue;
    const owner =
      nodes.find(({ address }) => address === value) ??
      nodes.slice(0, index).find(({ maintenanceAddress }) => maintenanceAddress === value);
    if (!owner) continue;
    const { hostname } = owner;
    const detail = `is already an address of ${hostname}; remove this key from installed nodes`;
    yield { path: `nodes[${index}].maintenanceAddress`, value, detail };
  }
}

function* checkPins({ nodes }: Cluster): Generator<Problem> {
  for (const [index, { pin }] of nodes.entries()) {
    for (const key of pinKeys) {
      const value = pin?.[key];
      const owner = nodes.slice(0, index).find((node) => isSameIdentifier(node.pin?.[key], value));
      if (!owner) continue;
      const detail = `already pins ${owner.hostname}; if both machines report it, pin another key`;
      yield { path: `nodes[${index}].pin.${key}`, value, detail };
    }
  }
}

function* checkRoles({ nodes }: Cluster): Generator<Problem> {
  if (nodes.some(({ role }) => role === "controlplane")) return;
  yield { path: "nodes", detail: "no node has the role controlplane; at least one is required" };
}

function* checkEndpoint({ endpoint, nodes }: Cluster): Generator<Problem> {
  const worker = nodes.find(
    ({ role, address }) => role === "worker" && address === hostOf(endpoint),
  );
  if (!worker) return;
  const detail = `is the address of the worker ${worker.hostname}, which runs no API server`;
  yield { path: "endpoint", value: endpoint, detail };
}

function* checkVersions(cluster: Cluster): Generator<Problem> {
  const { talosVersion, talosContract, kubernetesVersion } = cluster;
  const unsupported = findIncompatibility(talosVersion, kubernetesVersion);
  if (unsupported) {
    const detail = `${unsupported}; talosVersion is ${talosVersion}`;
    yield { path: "kubernetesVersion", value: kubernetesVersion, detail };
  }
  for (const [index, node] of cluster.nodes.entries()) {
    const detail = findNodeVersionProblem(cluster, node);
    if (detail) yield { path: `nodes[${index}].talosVersion`, value: node.talosVersion, detail };
  }
  if (minorOf(talosContract) > minorOf(talosVersion)) {
    const detail =
      `is newer than talosVersion ${talosVersion}; ` +
      "use the version that the cluster was created with";
    yield { path: "talosContract", value: talosContract, detail };
  }
}

/** Returns warnings about settings that are valid, but probably unintended. */
export function clusterWarnings(cluster: Cluster): Problem[] {
  const { nodes, talosVersion, allowSchedulingOnControlPlanes } = cluster;
  const etcdMembers = nodes.filter(({ role }) => role === "controlplane").length;
  const warnings: Problem[] = [];

  if (etcdMembers % 2 === 0) {
    const detail =
      `${etcdMembers} control plane nodes tolerate no more failures than ${etcdMembers - 1}: ` +
      `declare ${etcdMembers - 1} or ${etcdMembers + 1}`;
    warnings.push({ path: "nodes", detail });
  }
  if (etcdMembers === nodes.length && !allowSchedulingOnControlPlanes) {
    const detail =
      "is false and there are no workers, so only pods that tolerate the control plane taint run";
    warnings.push({ path: "allowSchedulingOnControlPlanes", detail });
  }
  const support = findSupportWarning(talosVersion);
  if (support) warnings.push({ path: "talosVersion", detail: support });
  return warnings;
}

/** Refuses keys that are in `secrets` in any other form, because later errors quote that setting. */
function assertBundleInPlace(secrets: unknown): void {
  const isMisplaced = isMapping(secrets)
    ? "bundle" in secrets && (Object.keys(secrets).length > 1 || typeof secrets.bundle !== "string")
    : typeof secrets === "string" && secrets.trim().includes("\n");
  if (!isMisplaced) return;
  const detail =
    "expected only bundle, with the text of a secrets file. Make sure that you have that file, " +
    "delete this setting, and run: pulumi config set --secret --path phoebe:secrets.bundle < " +
    "<secrets file>";
  throw new ConfigError("configuration", [{ path: "secrets", detail }]);
}

/**
 * Validates the settings of a stack and applies the defaults.
 *
 * @param values - The settings by key, without the `phoebe:` prefix. Each `from-program` that is
 *   left among them gets a placeholder.
 * @throws {ConfigError} Lists every invalid value, or else every conflict between values.
 */
export function parseCluster(values: Record<string, unknown>): Cluster {
  assertBundleInPlace(values.secrets);
  const settings = parseWith(clusterSchema, withProgramValues(values), "configuration");
  const hasWorkers = settings.nodes.some(({ role }) => role === "worker");
  const cluster = {
    ...settings,
    secrets: secretsSourceOf(settings),
    allowSchedulingOnControlPlanes: settings.allowSchedulingOnControlPlanes ?? !hasWorkers,
  };

  const conflicts = findConflicts(cluster);
  if (conflicts.length > 0) throw new ConfigError("configuration", conflicts);
  return cluster;
}
