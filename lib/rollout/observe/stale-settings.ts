/**
 * Compares a node's config with the values that the machine really uses. The two differ if someone
 * has applied a config by hand, and has left out the reboot that the config needs.
 */

import type { KubernetesNode } from "../../clients/kubernetes/types.ts";
import { stillLeft } from "../../machine-config/leftovers.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { readSetting } from "../../machine-config/read.ts";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import { possibleLeftoversOf } from "../model/node-state.ts";
import { orUnknown } from "../model/wait.ts";

/** A setting that only a reboot gives its configured value. */
export type StaleSetting =
  | { readonly type: "etcd flag"; readonly name: string }
  | { readonly type: "mtu"; readonly link: string };

interface Configs {
  readonly active: string;
  readonly declared: string;
}

/**
 * Lists a node's stale settings. It sends a request only for a setting that the node has or had. A
 * value that cannot be read, as that of an etcd which is down, is no reason for a reboot.
 */
export async function readStaleSettings(
  context: ReadContext,
  node: NodeRef,
  kubeNode: KubernetesNode,
  configs: Configs,
): Promise<StaleSetting[]> {
  const lists = await Promise.all([
    isControlPlane(node) ? orUnknown(compareEtcdFlags(context, node, configs)) : [],
    orUnknown(compareMtus(context, node, kubeNode, configs)),
  ]);
  return lists.flatMap((list) => list ?? []);
}

async function compareEtcdFlags(
  { talos }: ReadContext,
  { address }: NodeRef,
  { active }: Configs,
): Promise<StaleSetting[]> {
  const flags = Object.entries(readSetting(documentsIn(active), "etcdFlags") ?? {});
  if (flags.length === 0) return [];
  const running = await talos.etcdArguments(address);
  const isInEffect = (name: string, value: unknown) =>
    running
      .filter((each) => each.startsWith(`--${name}=`))
      .map((each) => each.slice(`--${name}=`.length))
      // Talos keeps the spelling of an unquoted value, such as 0.50, and YAML's parser does not.
      .some((text) => text === String(value ?? "") || parse(text) === value);
  return flags
    .filter(([name, values]) => ![values].flat().every((value) => isInEffect(name, value)))
    .map(([name]) => ({ type: "etcd flag", name }));
}

const parse = (text: string) =>
  /^(true|false)$/i.test(text) ? text.toLowerCase() === "true" : Number(text);

/** Checks the links that had an MTU in their config before the machine's last boot. */
async function compareMtus(
  { talos }: ReadContext,
  { address }: NodeRef,
  kubeNode: KubernetesNode,
  { active, declared }: Configs,
): Promise<StaleSetting[]> {
  const names = stillLeft(possibleLeftoversOf(kubeNode, active), active, declared)
    .filter(({ key, isCreated }) => key === "mtu" && !isCreated)
    .map(({ link }) => link);
  if (names.length === 0) return [];
  return (await talos.links(address, "configured"))
    .filter(({ id, altNames = [] }) => [id, ...altNames].some((name) => names.includes(name)))
    .filter(({ mtu }) => mtu && mtu !== 1500)
    .map(({ id }) => ({ type: "mtu", link: id }));
}
