/**
 * Holds a disruption during an update that does not know phoebe's lease: while tuppr upgrades the
 * cluster, or Kubernetes replaces the CNI's agents.
 */

import { listTupprUpgrades, type TupprUpgrade } from "../../clients/kubernetes/tuppr.ts";
import { oneLine } from "../../util/lines.ts";
import { findUpdateInTheWay, mayBeUpdating } from "../health/cni-agents.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { retryIfAny } from "../model/wait.ts";
import { listCniDaemonSets } from "../observe/cni.ts";
import { anyApiServer, listNodes } from "../observe/kubernetes.ts";
import { withPods } from "../observe/release.ts";

/** The phases in which tuppr starts nothing soon. Any other phase counts as an upgrade. */
const idlePhases = ["Completed", "Failed", "MaintenanceWindow"];

function isInProgress({ metadata, status }: TupprUpgrade): boolean {
  const { phase = "Pending", completedNodes = [] } = status ?? {};
  if (phase !== "Pending") return !idlePhases.includes(phase);
  // An upgrade is also pending between two nodes.
  return completedNodes.length > 0 && !metadata.annotations?.["tuppr.home-operations.com/suspend"];
}

/** @throws {RetryableError} If an upgrade is in progress, or if that cannot be read. */
export async function assertNoOtherUpgrade(context: ReadContext): Promise<void> {
  const upgrades = await listTupprUpgrades(await anyApiServer(context));
  retryIfAny(
    upgrades
      .filter(isInProgress)
      .map(({ kind, metadata, status }) =>
        oneLine(`${kind} ${metadata.name} is in progress (${status?.phase})`),
      ),
  );
}

/** @throws {RetryableError} If the node has to wait with its reboot, or if that cannot be read. */
export async function assertNoCniUpdate(context: ReadContext, node: NodeRef): Promise<void> {
  const api = await anyApiServer(context);
  const daemonSets = (await listCniDaemonSets(api)).filter(mayBeUpdating);
  if (daemonSets.length === 0) return;
  const [kubeNodes, ...workloads] = await Promise.all([
    listNodes(api),
    ...daemonSets.map((object) =>
      withPods(api, object.metadata.namespace, [{ kind: "DaemonSet", object }]),
    ),
  ]);
  const scope = { node, kubeNodes, now: context.clusterClock.now() };
  retryIfAny(workloads.flat().flatMap((agents) => findUpdateInTheWay(agents, scope) ?? []));
}
