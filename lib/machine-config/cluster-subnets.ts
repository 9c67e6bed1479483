/**
 * The pod and Service subnets. Talos ignores a host address inside them, so a node that has no
 * other starts neither etcd nor the kubelet.
 *
 * @see https://talos.dev/diagnostic/address-overlap
 */
import { subnetContains } from "../util/address.ts";
import { stringsIn } from "../util/values.ts";
import { pathsOf } from "./lookup.ts";
import { documentsIn, usesKubeDocuments } from "./parse.ts";
import { readSetting } from "./read.ts";

/** What Talos uses unless a patch names others. */
export const defaultSubnets = { podSubnets: "10.244.0.0/16", serviceSubnets: "10.96.0.0/12" };

/** One subnet, and the path that sets it. */
export interface ClusterSubnet {
  readonly kind: "pod" | "Service";
  readonly cidr: string;
  readonly path: string;
}

/** Lists a config's pod and Service subnets. */
export function clusterSubnetsIn(config: string): ClusterSubnet[] {
  const form = usesKubeDocuments(config) ? "document" : "legacy";
  return (["podSubnets", "serviceSubnets"] as const).flatMap((name) => {
    const fallback = form === "legacy" ? defaultSubnets[name] : [];
    const documents = documentsIn(config);
    const [path = ""] = pathsOf(name, readSetting(documents, name, "legacy") ? "legacy" : form);
    const kind = name === "podSubnets" ? "pod" : "Service";
    return stringsIn(readSetting(documents, name) ?? fallback).map(
      (cidr): ClusterSubnet => ({ kind, cidr, path }),
    );
  });
}

/** Returns the pod or Service subnet that contains an address, if any. */
export const findClusterSubnet = (config: string, address: string) =>
  clusterSubnetsIn(config).find(({ cidr }) => subnetContains(cidr, address));

/** Says that an address is in a subnet, and what to do. */
export const describeOverlap = (address: string, { kind, cidr, path }: ClusterSubnet) =>
  `its address ${address} is inside the ${kind} subnet ${cidr}, so Talos starts neither etcd nor ` +
  `the kubelet on it. For a new cluster, set ${path} to an unused subnet in a global patch. ` +
  "Otherwise give the node another address";
