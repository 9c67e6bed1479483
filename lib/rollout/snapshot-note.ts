/**
 * Tells other computers of the last etcd snapshot, in a Lease. The note is only shown: no gate takes
 * it for a snapshot, because the file may be out of reach.
 */

import type { KubernetesClient } from "../clients/kubernetes/client.ts";
import type { ReadContext } from "./model/context.ts";
import { orUnknown } from "./model/wait.ts";

export const snapshotLeaseName = "phoebe-snapshot";
const path = `/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/${snapshotLeaseName}`;

/** Notes that `operator` has just taken a snapshot. Without an API that permits it, does nothing. */
export async function noteSnapshot(
  { cluster, kubernetes, clock }: Pick<ReadContext, "cluster" | "kubernetes" | "clock">,
  operator: string,
): Promise<void> {
  // A MicroTime has six decimals.
  const renewTime = new Date(clock.now() * 1000).toISOString().replace("Z", "000Z");
  const body = {
    apiVersion: "coordination.k8s.io/v1",
    kind: "Lease",
    metadata: { name: snapshotLeaseName },
    spec: { holderIdentity: operator, renewTime },
  };
  const request = { method: "PATCH", patchType: "apply-patch+yaml", body, timeout: 3000 } as const;
  for (const { address } of cluster.controlPlane) {
    const sent = kubernetes(address).request(`${path}?fieldManager=phoebe&force=true`, request);
    if (await orUnknown(sent)) return;
  }
}

/** A snapshot on another computer. */
export interface NotedSnapshot {
  readonly takenBy: string;
  readonly ageSeconds: number;
}

/** Reads the note. Undefined if there is none, or if it cannot be read. */
export async function readSnapshotNote(
  api: KubernetesClient,
  now: number,
): Promise<NotedSnapshot | undefined> {
  type Lease = { spec?: { holderIdentity?: string; renewTime?: string } };
  const { holderIdentity, renewTime = "" } = (await orUnknown(api.find<Lease>(path)))?.spec ?? {};
  const time = Date.parse(renewTime) / 1000;
  if (!holderIdentity || !time) return undefined;
  return { takenBy: holderIdentity, ageSeconds: Math.max(0, now - time) };
}
