/** Predicts whether clients lose the Kubernetes API at the cluster's endpoint during a run. */

import { isIP } from "node:net";
import { factAbout, isWithin } from "../../machine-config/lookup.ts";
import { staticAddressesIn, virtualIpsIn } from "../../machine-config/network.ts";
import { changesBetween, endpointIn, type SettingChange } from "../../machine-config/parse.ts";
import { hostOf } from "../../util/address.ts";
import { type ApiInterruption, reboots } from "../model/plan.ts";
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
  { unpaused, kubernetesUpgrade }: Changes,
  members: readonly RunningNode[],
  memberCount: number,
): ApiInterruption | undefined {
  const upgradesKubernetes = kubernetesUpgrade !== undefined && !kubernetesUpgrade.onlyKubeProxy;
  const servers = members.map(({ node, observedNode: { active } }) => {
    const tasks = unpaused.find((entry) => entry.node === node)?.tasks ?? [];
    const changes = changesBetween(active, tasks.at(-1)?.config ?? active);
    const appliesLive = tasks.some(({ action }) => action.type === "config" && !reboots(action));
    return {
      hostname: node.hostname,
      endpoint: hostOf(endpointIn(active) ?? ""),
      addresses: [node.address, ...staticAddressesIn(active)],
      virtualIps: virtualIpsIn(active),
      isRebooted: tasks.some(({ action }) => reboots(action)),
      isRestarted: upgradesKubernetes || (appliesLive && changes.some(restartsApiServer)),
    };
  });
  const endpoint = servers[0]?.endpoint ?? "";
  const stopped = servers.filter(({ isRebooted, isRestarted }) => isRebooted || isRestarted);
  // Talos hands a virtual IP over when its node shuts down. Its election ignores whether the API
  // server is ready: see `campaign` in Talos's controllers/network/operator/vip.go.
  const restarted = servers.filter(({ isRestarted }) => isRestarted);

  const candidates: [ApiInterruption["cause"], typeof servers][] = [
    ["only-api-server", memberCount === 1 ? stopped : []],
    ["quorum", memberCount === 2 ? servers.filter(({ isRebooted }) => isRebooted) : []],
    ["node-address", stopped.filter(({ addresses }) => addresses.includes(endpoint))],
    ["virtual-ip", restarted.filter(({ virtualIps }) => virtualIps.includes(endpoint))],
    ["name-of-virtual-ip", isIP(endpoint) ? [] : restarted.filter((s) => s.virtualIps.length > 0)],
  ];
  const [cause, nodes = []] = candidates.find(([, { length }]) => length > 0) ?? [];
  return cause && { cause, hostnames: nodes.map(({ hostname }) => hostname) };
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
