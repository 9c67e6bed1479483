/** Predicts whether clients lose the Kubernetes API at the cluster's endpoint during a run. */

import { isIP } from "node:net";
import { versionChangeOf } from "../../machine-config/kubernetes-versions.ts";
import { factAbout, isWithin } from "../../machine-config/lookup.ts";
import { staticAddressesIn, virtualIpsIn } from "../../machine-config/network.ts";
import { changesBetween, endpointIn, type SettingChange } from "../../machine-config/parse.ts";
import { hostOf } from "../../util/address.ts";
import { hostnamesOf } from "../model/declared.ts";
import { type ApiInterruption, reboots, stopsEtcd } from "../model/plan.ts";
import { isOffline, type Observed } from "../observe/observe.ts";
import type { RunningNode } from "../observe/running.ts";
import type { Changes } from "./changes.ts";

/**
 * Returns why the endpoint will be unavailable for a while. A load balancer is assumed to route
 * around an API server that is down.
 *
 * @param members - The running control plane nodes.
 * @param memberCount - The size of etcd, which includes unreachable members.
 */
export function findApiInterruption(
  { unpaused }: Changes,
  members: readonly RunningNode[],
  memberCount: number,
): ApiInterruption | undefined {
  const servers = members.map(({ node, observedNode: { active } }) => {
    const tasks = unpaused.find((entry) => entry.node === node)?.tasks ?? [];
    const changes = changesBetween(active, tasks.at(-1)?.config ?? active);
    const appliesLive = tasks.some(({ action }) => action.type === "config" && !reboots(action));
    return {
      hostname: node.hostname,
      endpoint: hostOf(endpointIn(active) ?? ""),
      addresses: [node.address, ...staticAddressesIn(active)],
      virtualIps: virtualIpsIn(active),
      losesEtcd: tasks.some(({ action }) => stopsEtcd(action)),
      isRestarted: appliesLive && changes.some(restartsApiServer),
      // See actions/virtual-ip.ts.
      handsOver: versionChangeOf(active, node.machineConfig, "kube-apiserver") !== undefined,
    };
  });
  const endpoint = servers[0]?.endpoint ?? "";
  const withoutEtcd = servers.filter(({ losesEtcd }) => losesEtcd);
  const restarted = servers.filter(({ isRestarted, handsOver }) => isRestarted && !handsOver);
  const stopped = servers.filter(({ losesEtcd, isRestarted }) => losesEtcd || isRestarted);

  // Each cause comes with the nodes that it applies to. The first cause that has a node is shown.
  const candidates: [ApiInterruption["cause"], typeof servers][] = [
    ["only-api-server", memberCount === 1 ? stopped : []],
    ["quorum", memberCount === 2 ? withoutEtcd : []],
    ["node-address", stopped.filter(({ addresses }) => addresses.includes(endpoint))],
    // A node hands a virtual IP over when its etcd stops, but not when only its API server restarts:
    // see `campaign` in Talos's controllers/network/operator/vip.go.
    ["virtual-ip", restarted.filter(({ virtualIps }) => virtualIps.includes(endpoint))],
    ["name-of-virtual-ip", isIP(endpoint) ? [] : restarted.filter((s) => s.virtualIps.length > 0)],
  ];
  return candidates
    .map(([cause, nodes]) => ({ cause, hostnames: hostnamesOf(nodes) }))
    .find(({ hostnames }) => hostnames.length > 0);
}

/** Returns the interruption that has already begun, if nodes answer but no API server does. */
export const findApiOutage = (observed: Observed): ApiInterruption | undefined =>
  observed.api.state === "ready" || isOffline(observed)
    ? undefined
    : { cause: "no-answer", hostnames: [] };

/** The Kubernetes settings that the API server's pod does not depend on. */
const unrelatedSettings = [
  "kubelet",
  "node",
  "schedulingOnControlPlanes",
  "controllerManager",
  "scheduler",
  "staticPods",
  "talosApiAccess",
  "kubePrism",
  "kubeSpan",
  "discovery",
  "etcd",
] as const;

const restartsApiServer = ({ path }: SettingChange) =>
  isWithin(path, "kubernetes") &&
  !factAbout(path, "manifest") &&
  !unrelatedSettings.some((name) => isWithin(path, name));
