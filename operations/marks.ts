/**
 * What runs note on a Kubernetes Node, so that the next one goes on where a killed one ended:
 * that it was cordoned, that it is being changed, and what it had before it left.
 */
import { randomUUID } from "node:crypto";
import { UserError } from "../config/errors.ts";
import { hasJoined } from "./etcd.ts";
import {
  anyApiServer,
  findNode,
  isReady,
  type Kubernetes,
  type KubernetesNode,
  type Pod,
  patchNode,
  whyNotReady,
} from "./kubernetes.ts";
import type { NodeInput, Talos } from "./talos.ts";
import { Failure, NotYet, nameOf, say, stopped, waitFor } from "./wait.ts";

/** A cordon of a person does not have it, and stays. */
const cordonMark = "phoebe.dev/cordoned";
const unfinishedMark = "phoebe.dev/unfinished";
export const inventoryMark = "phoebe.dev/before-restart";

export const cordon = (kubernetes: Kubernetes, own: KubernetesNode) =>
  patchNode(kubernetes, own, { [cordonMark]: "true" }, true);

/** Lets pods onto a node again, if it was a script that kept them off, and forgets what it had. */
export async function takePodsAgain(talos: Talos, node: NodeInput): Promise<void> {
  if (!(await hasJoined(talos, node))) return;
  await waitFor(`${node.hostname} to take pods again`, async () => {
    const kubernetes = await anyApiServer(talos, node);
    const own = await kubernetes.nodeOf(node);
    if (own) await uncordon(kubernetes, own);
  });
}

export async function uncordon(kubernetes: Kubernetes, own: KubernetesNode): Promise<void> {
  const { [cordonMark]: cordoned, [inventoryMark]: inventory } = own.metadata.annotations ?? {};
  if (cordoned)
    await patchNode(kubernetes, own, { [cordonMark]: null, [inventoryMark]: null }, null);
  else if (inventory) await patchNode(kubernetes, own, { [inventoryMark]: null });
}

/**
 * Takes back the cordons of runs that were killed, which keep storage degraded.
 * Only who has the turn may: nobody else drains a node then.
 * A node that came back without something stays cordoned until it has it again.
 */
export async function takeCordonsBack(talos: Talos, node: NodeInput): Promise<void> {
  await waitFor("cordons of earlier runs to be taken back", async () => {
    const kubernetes = await anyApiServer(talos, node);
    const nodes = await kubernetes.nodes();
    const own = findNode(nodes, node);
    const cordoned = nodes.filter((one) => wasLeftCordoned(one) && (one === own || !hasLeft(one)));
    for (const one of cordoned) await patchNode(kubernetes, one, { [cordonMark]: null }, null);
  });
}

/** Whether a run that ended early left a Node cordoned. */
export const wasLeftCordoned = ({ metadata }: KubernetesNode) =>
  metadata.annotations?.[cordonMark] !== undefined;

/**
 * Marks a node that is about to be changed, and returns the mark that it had.
 * If this run ends early and its owner takes the change back, Pulumi sees no change.
 * Then only the mark tells the next run that there is something to do.
 */
export const beginChange = (talos: Talos, node: NodeInput) =>
  markUnfinished(talos, node, randomUUID());

/** Removes the mark, unless it is part of a script's input: Pulumi remembers that one. */
export const endChange = (talos: Talos, node: NodeInput, mark: string | undefined) =>
  markUnfinished(talos, node, mark ?? null);

async function markUnfinished(
  talos: Talos,
  node: NodeInput,
  mark: string | null,
): Promise<string | undefined> {
  if (!(await hasJoined(talos, node))) return undefined;
  try {
    const kubernetes = await anyApiServer(talos, node);
    const own = await kubernetes.nodeOf(node);
    const before = own?.metadata.annotations?.[unfinishedMark];
    if (own && before !== (mark ?? undefined))
      await patchNode(kubernetes, own, { [unfinishedMark]: mark });
    return before;
  } catch (error) {
    // Where Kubernetes is down, the change may be what mends it.
    if (!(error instanceof UserError)) throw error;
    return undefined;
  }
}

/** The marks of the nodes at which a run has ended early. */
export const unfinishedIn = (nodes: readonly KubernetesNode[]) =>
  new Map(
    nodes.flatMap(({ metadata: { name, annotations } }) =>
      annotations?.[unfinishedMark] ? [[name, annotations[unfinishedMark]]] : [],
    ),
  );

/**
 * Whether a run that ended early has left a node without the proof that it is well.
 * Talos is asked, which sees the Node soon after a boot.
 */
export async function isUnproven(talos: Talos, node: NodeInput): Promise<boolean> {
  if (!(await hasJoined(talos, node))) return false;
  const ask = async () => {
    const [status] = await talos.get<{ annotations?: Record<string, string> }>(
      node.address,
      "nodestatus",
    );
    if (!status) throw new NotYet("it does not see it yet");
    return [cordonMark, inventoryMark].some(
      (mark) => status.spec.annotations?.[mark] !== undefined,
    );
  };
  return waitFor(`the Kubernetes Node of ${nameOf(node)}`, ask, { times: 0.1 }).catch((error) => {
    if (!(error instanceof Failure) || stopped.aborted) throw error;
    say(error.message); // Kubernetes is down, and what follows may mend that
    return false;
  });
}

/** What a node has besides Talos, whatever hardware and drivers there are. */
interface Inventory {
  readonly boot: string;
  /** By their WWIDs or serial numbers. */
  readonly disks: Readonly<Record<string, string>>;
  /** The names in the Node's `allocatable`: GPUs, hugepages and so on. */
  readonly resources: readonly string[];
  /** The pods of DaemonSets that were ready, with the ID of a container, which is another one after a reboot. */
  readonly daemonSets: Readonly<Record<string, string>>;
}

async function inventoryOf(
  talos: Talos,
  node: NodeInput,
  own: KubernetesNode,
  pods: readonly Pod[],
): Promise<Inventory> {
  interface Disk {
    dev_path: string;
    model?: string;
    serial?: string;
    wwid?: string;
    bus_path?: string;
    readonly?: boolean;
    cdrom?: boolean;
  }
  const disks = (await talos.get<Disk>(node.address, "disks")).flatMap(({ spec }) => {
    const {
      dev_path: device,
      model = "",
      serial = "",
      wwid,
      bus_path: bus = "",
      readonly,
      cdrom,
    } = spec;
    // Volumes that come over the network are disks to Linux, too.
    return (wwid || serial) && !readonly && !cdrom && !/virtual|session/.test(bus)
      ? [[wwid || serial, `${device} (${model} ${serial})`]]
      : [];
  });
  const ready = pods.filter(isReady).map((pod) => [daemonSetOf(pod), containerOf(pod)]);
  return {
    boot: own.status.nodeInfo.bootID,
    disks: Object.fromEntries(disks),
    resources: Object.entries(own.status.allocatable ?? {}).flatMap(([name, amount]) =>
      amount === "0" ? [] : [name],
    ),
    daemonSets: Object.fromEntries(ready),
  };
}

const daemonSetOf = ({ metadata }: Pod) => {
  const owner = metadata.ownerReferences?.find(({ kind }) => kind === "DaemonSet");
  return owner && `${metadata.namespace}/${owner.name}`;
};
const containerOf = ({ status }: Pod) => status.containerStatuses?.[0]?.containerID ?? "";
const podsOfDaemonSets = async (kubernetes: Kubernetes, { metadata: { name } }: KubernetesNode) =>
  (await kubernetes.pods(`fieldSelector=spec.nodeName%3D${name}`)).filter(daemonSetOf);

/** It is kept on the Node, so that a run which goes on after a kill misses nothing either. */
export async function noteInventory(talos: Talos, node: NodeInput): Promise<void> {
  await waitFor(`what ${nameOf(node)} has`, async () => {
    const kubernetes = await anyApiServer(talos, node);
    const own = await kubernetes.nodeOf(node);
    if (!own || whyNotReady(own) || own.metadata.annotations?.[inventoryMark]) return;
    const inventory = await inventoryOf(talos, node, own, await podsOfDaemonSets(kubernetes, own));
    await patchNode(kubernetes, own, { [inventoryMark]: JSON.stringify(inventory) });
  });
}

/** Whether a node has rebooted since its inventory was noted. */
export function hasLeft({ metadata, status }: KubernetesNode): boolean {
  const noted = metadata.annotations?.[inventoryMark];
  return noted !== undefined && (JSON.parse(noted) as Inventory).boot !== status.nodeInfo.bootID;
}

/** What a node had before it left, and has not now. */
export async function missingFrom(
  talos: Talos,
  node: NodeInput,
  kubernetes: Kubernetes,
  own: KubernetesNode,
): Promise<string[]> {
  const noted = own.metadata.annotations?.[inventoryMark];
  if (!noted || !hasLeft(own)) return [];
  const before = JSON.parse(noted) as Inventory;
  const pods = await podsOfDaemonSets(kubernetes, own);
  const now = await inventoryOf(talos, node, own, pods);
  const isBack = (pod: Pod) =>
    isReady(pod) && containerOf(pod) !== before.daemonSets[daemonSetOf(pod) ?? ""];
  return [
    ...Object.entries(before.disks).flatMap(([id, disk]) =>
      now.disks[id] ? [] : [`the disk ${disk}`],
    ),
    ...before.resources
      .filter((name) => !now.resources.includes(name))
      .map((name) => `the resource ${name}`),
    // A DaemonSet may have been deleted or changed meanwhile: then there is no pod to wait for.
    ...pods
      .filter((pod) => before.daemonSets[daemonSetOf(pod) ?? ""] && !isBack(pod))
      .map((pod) => `a ready pod of ${daemonSetOf(pod)}`),
  ];
}
