/**
 * Plans the edit of a node whose address changes. Talos moves the kubelet and etcd to a new
 * address at once, but the API server and the CNI keep the address with which they have started.
 * The node then looks healthy, although its pods are cut off (observed on Talos 1.14).
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { isLinkChange, needsTry } from "../../machine-config/impact.ts";
import { takesAddressAway } from "../../machine-config/node-address.ts";
import type { SettingChange } from "../../machine-config/parse.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import { startAddressOf } from "../model/node-state.ts";
import { internalAddressesOf } from "../observe/kubernetes.ts";

/** Whether an edit takes away a node's InternalIP, or the one with which the node has started. */
export const movesNodeIp = (
  node: NodeRef,
  kubeNode: KubernetesNode | undefined,
  active: string,
  config: string,
) =>
  kubeNode !== undefined &&
  [startAddressOf(kubeNode) ?? [], internalAddressesOf(kubeNode)]
    .flat()
    .some((address) =>
      takesAddressAway({ active, config, reachedAt: node.address }, address, "nodeIpSubnets"),
    );

/**
 * Returns how an edit that moves a node is applied. A control plane node must not lose its old
 * address while it runs. Its Talos API forwards even the requests for the node itself, over a
 * connection that stays open and has the old address as its source. So every request would hang
 * (observed on Talos 1.14), and try mode could not be confirmed.
 *
 * @see `Director` in Talos's internal/app/apid/pkg/director/director.go
 */
export function planMove(node: NodeRef, changes: readonly SettingChange[], talosVersion: string) {
  if (!isControlPlane(node)) return { mode: "reboot" } as const;
  const others = changes.filter((change) => !isLinkChange(change));
  return { mode: "reboot", tryFirst: needsTry(others, talosVersion), stagesLinks: true } as const;
}
