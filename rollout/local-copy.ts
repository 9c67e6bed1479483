/** Keeps a copy of a cluster that runs on this computer from contacting the original. */
import { isLoopback } from "../clients/address.ts";
import type { ClusterSettings } from "./declared.ts";

/**
 * Whether the cluster runs on loopback addresses and a host does not. Such a host must not be
 * contacted: patches and snapshots still name the original's endpoint and nodes.
 */
export function isOutsideLocalCopy({ controlPlane }: ClusterSettings, host: string): boolean {
  return controlPlane.some(({ address }) => isLoopback(address)) && !isLoopback(host);
}
