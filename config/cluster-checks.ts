/** Checks that involve several keys of a stack file. The schema checks each key by itself. */

import { hostOf } from "../clients/address.ts";
import type { Problem } from "./errors.ts";
import { findNodeVersionProblem } from "./node-versions.ts";
import type { Cluster } from "./schema.ts";
import { minorOf, newestTalos, pairProblem } from "./versions.ts";

/** Returns the conflicts between values that are each valid. */
export function findConflicts(cluster: Cluster): Problem[] {
  return [
    ...checkUniqueness(cluster),
    ...checkMaintenanceAddresses(cluster),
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
      const repair = `is already used by nodes[${first}]`;
      yield { path: `nodes[${index}].${key}`, value: node[key], repair };
    }
  }
}

/** With a shared address, one machine could be installed with the config of another node. */
function* checkMaintenanceAddresses({ nodes }: Cluster): Generator<Problem> {
  for (const [index, { maintenanceAddress: value }] of nodes.entries()) {
    if (!value) continue;
    const owner =
      nodes.find(({ address }) => address === value) ??
      nodes.slice(0, index).find(({ maintenanceAddress }) => maintenanceAddress === value);
    if (!owner) continue;
    const repair = `is already an address of ${owner.hostname}; remove this key from installed nodes`;
    yield { path: `nodes[${index}].maintenanceAddress`, value, repair };
  }
}

function* checkRoles({ nodes }: Cluster): Generator<Problem> {
  if (nodes.some(({ role }) => role === "controlplane")) return;
  yield { path: "nodes", repair: "no node has the role controlplane; at least one is required" };
}

function* checkEndpoint({ endpoint, nodes }: Cluster): Generator<Problem> {
  const worker = nodes.find(
    ({ role, address }) => role === "worker" && address === hostOf(endpoint),
  );
  if (!worker) return;
  const repair = `is the address of the worker ${worker.hostname}, which runs no API server`;
  yield { path: "endpoint", value: endpoint, repair };
}

function* checkVersions(cluster: Cluster): Generator<Problem> {
  const { talosVersion, talosContract, kubernetesVersion } = cluster;
  const unsupported = pairProblem(talosVersion, kubernetesVersion);
  if (unsupported) {
    const repair = `${unsupported}; talosVersion is ${talosVersion}`;
    yield { path: "kubernetesVersion", value: kubernetesVersion, repair };
  }
  for (const [index, node] of cluster.nodes.entries()) {
    const repair = findNodeVersionProblem(cluster, node);
    if (repair) yield { path: `nodes[${index}].talosVersion`, value: node.talosVersion, repair };
  }
  if (minorOf(talosContract) > minorOf(talosVersion)) {
    const repair =
      `is newer than talosVersion ${talosVersion}; ` +
      "use the version that the cluster was created with";
    yield { path: "talosContract", value: talosContract, repair };
  }
}

/** Returns warnings about settings that are valid, but probably unintended. */
export function clusterWarnings(cluster: Cluster): Problem[] {
  const { nodes, talosVersion, allowSchedulingOnControlPlanes } = cluster;
  const members = nodes.filter(({ role }) => role === "controlplane").length;
  const warnings: Problem[] = [];

  if (members % 2 === 0) {
    const repair =
      `${members} control plane nodes tolerate no more failures than ${members - 1}: ` +
      `declare ${members - 1} or ${members + 1}`;
    warnings.push({ path: "nodes", repair });
  }
  if (members === nodes.length && !allowSchedulingOnControlPlanes) {
    const repair =
      "is false and there are no workers, so only pods that tolerate the control plane taint run";
    warnings.push({ path: "allowSchedulingOnControlPlanes", repair });
  }
  if (minorOf(talosVersion) > minorOf(newestTalos)) {
    const repair =
      `${talosVersion} is newer than ${newestTalos}, the newest version that phoebe is tested ` +
      "with: read its release notes";
    warnings.push({ path: "talosVersion", repair });
  }
  return warnings;
}
