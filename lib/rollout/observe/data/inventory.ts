/**
 * Lists the data that a command would destroy. Every command that erases a disk uses this module.
 * The plan uses only install.ts, which covers installations.
 *
 * Everything on a disk is data, unless it is known to be disposable (disposable.ts) or is known to
 * have a healthy copy on a disk that the command leaves alone (volumes.ts). Only the Kubernetes API
 * knows of such copies, so replicated data is listed too if the API does not answer.
 */
import pMap from "p-map";
import type { KubernetesNode } from "../../../clients/kubernetes/types.ts";
import type { Partition } from "../../../clients/talos/api.ts";
import { documentsIn } from "../../../machine-config/parse.ts";
import { volumeKeysIn } from "../../../machine-config/volumes.ts";
import type { Copy, DataSource, KnownData, Volume } from "../../../storage/data.ts";
import { RetryableError } from "../../../util/errors.ts";
import { valueAt } from "../../../util/values.ts";
import type { ReadContext } from "../../model/context.ts";
import { type NodeRef, type NodeSpec, nameOf } from "../../model/declared.ts";
import { hostnameOfNode } from "../../model/node-names.ts";
import { mayProbe } from "../../model/probe-subnet.ts";
import { attempt, orUnknown, waitFor } from "../../model/wait.ts";
import { readInstallDisks } from "../install-disk.ts";
import { anyApiServer, internalAddressesOf, isNodeReady, listNodes } from "../kubernetes.ts";
import { awaitsCreation, readBoot } from "../volumes.ts";
import { disposablePathsOf, identityPaths, isWithin, relate } from "./disposable.ts";
import { findContent, hasContent } from "./files.ts";
import { findInstallLosses, findSwapLosses, findVolumeLosses } from "./install.ts";
import type { DataLoss } from "./loss.ts";
import { readKnownData } from "./volumes.ts";

/** A reset of some of a running node's partitions. */
export interface PartitionWipe {
  readonly node: NodeRef;
  /** The active config, and all partitions. */
  readonly machine: { readonly config: string; readonly partitions: readonly Partition[] };
  readonly erased: readonly Partition[];
  /** Whether the command saves etcd's data first, or other members keep their quorum. */
  readonly etcdHasCopy: boolean;
}

/** Everything that one command erases. */
export interface WipeCommand {
  readonly wipes: readonly PartitionWipe[];
  /** The machines on which the command installs Talos, with their maintenance mode addresses. */
  readonly installs?: readonly NodeSpec[];
  /**
   * The declared nodes that stay in the cluster. Set only if the wiped nodes leave a cluster that
   * keeps running. A volume's last replica then counts as lost even if its disk is not erased, and
   * only the Kubernetes API knows the replicas, so the API has to answer.
   */
  readonly remainingNodes?: readonly NodeRef[];
  /** Set for a restore. The snapshot may predate any copy, so that none counts. */
  readonly forgetsCopies?: true;
  /** Set after a drain. See `DataSource`. */
  readonly outdatedStatuses?: DataSource["outdatedStatuses"];
}

interface Inventory extends WipeCommand, KnownData {
  readonly context: ReadContext;
  /** By hostname. */
  readonly kubeNodes: ReadonlyMap<string, KubernetesNode>;
}

const etcdDirectory = "/var/lib/etcd";

/**
 * Lists what a command would destroy. If a node's files cannot be listed, that is retried for a
 * tenth of the node timeout. After that, all of the node's /var is reported as lost.
 *
 * @throws {TimeoutError} If a machine that is to be installed does not answer, or if
 *   `remainingNodes` is set, and the remaining nodes or the Kubernetes API do not answer.
 */
export async function findDataLosses(
  context: ReadContext,
  command: WipeCommand,
): Promise<DataLoss[]> {
  const wipes = command.wipes.filter(({ erased }) => erased.length > 0);
  const retryUntil = context.clock.now() + context.cluster.nodeTimeoutSeconds / 10;

  const lossesOfWipe = async (inventory: Inventory, wipe: PartitionWipe) => {
    const paths = await attempt(findErasedContent(inventory, wipe));
    if (!(paths instanceof RetryableError)) return listWipeLosses(inventory, wipe, paths);
    // `waitFor` below catches this error, and reads everything again.
    if (context.clock.now() < retryUntil)
      throw new RetryableError(`${nameOf(wipe.node)}: ${paths.message}`);
    const description = `its files cannot be listed: ${paths.message}`;
    const allOfVar = { hostname: wipe.node.hostname, name: "/var", description };
    return [allOfVar, ...(await listWipeLosses(inventory, wipe, []))];
  };
  const lossesOfInstall = async ({ hostname, address, machineConfig, installDisk }: NodeSpec) => {
    const disks = await readInstallDisks(context, address, machineConfig, installDisk);
    return findInstallLosses(hostname, disks);
  };
  const read = async () => {
    const inventory = { ...command, ...(await readCluster(context, command)), context };
    return [
      ...(await pMap(wipes, (wipe) => lossesOfWipe(inventory, wipe), { concurrency: 4 })),
      ...(await pMap(wipes, (wipe) => findBootLosses(context, wipe), { concurrency: 4 })),
      ...(await pMap(command.installs ?? [], lossesOfInstall, { concurrency: 4 })),
    ].flat();
  };
  return waitFor(context, "a list of the data to erase", read, { code: "data-unknown" });
}

/** Lists what a node's volumes may overwrite or hide when it boots with its config after a wipe. */
async function findBootLosses(context: ReadContext, wipe: PartitionWipe): Promise<DataLoss[]> {
  const { hostname, address } = wipe.node;
  if (wipe.erased.some(({ label }) => label === "STATE")) return [];
  const { placements, covered } = await readBoot(context, address, wipe.machine.config);
  const risk = "; overwritten if disks swap their names at the boot";
  return [
    ...findVolumeLosses(hostname, placements.filter(awaitsCreation)),
    ...findSwapLosses(hostname, placements).map((loss) => ({
      ...loss,
      description: loss.description + risk,
    })),
    ...covered
      .filter(({ path }) => fateOf(wipe, path) === "kept")
      .map(({ id, path }) => ({ hostname, name: path, description: `hidden by the volume ${id}` })),
  ];
}

/** Adds the sizes that Talos can measure in a few seconds. */
export function measureLosses(
  { talos }: ReadContext,
  { wipes }: WipeCommand,
  losses: readonly DataLoss[],
): Promise<DataLoss[]> {
  const measure = async (loss: DataLoss) => {
    const node = wipes.find(({ node }) => node.hostname === loss.hostname)?.node;
    // Measuring /var would enter the volumes that the kubelet has mounted.
    if (!node || !/^\/(var|opt)\//.test(loss.name)) return loss;
    return { ...loss, bytes: await orUnknown(talos.diskUsage(node.address, loss.name)) };
  };
  return pMap(losses, measure, { concurrency: 8 });
}

async function readCluster(context: ReadContext, command: WipeCommand) {
  const { wipes, remainingNodes, outdatedStatuses } = command;
  const nodes = [...wipes.map(({ node }) => node), ...(remainingNodes ?? [])];
  const hostnameOf = (nodeName: string) => hostnameOfNode(nodes, nodeName);
  const read = async () => {
    const api = await anyApiServer(context);
    const [known, kubeNodes] = await Promise.all([
      readKnownData(api, hostnameOf, outdatedStatuses),
      listNodes(api),
    ]);
    const entries = kubeNodes.map((each) => [hostnameOf(each.metadata.name), each] as const);
    return { ...known, kubeNodes: new Map(entries) };
  };
  // Only a command that leaves a cluster running needs an answer (see `remainingNodes`).
  if (remainingNodes) return read();
  return (await orUnknown(read())) ?? { volumes: [], disposable: [], kubeNodes: new Map() };
}

/**
 * Lists the partitions that are not erased, but cannot be opened again: each of their keys is
 * derived from a salt on STATE. See `LockToSTATE` in Talos's internal/pkg/encryption/keys/keys.go.
 */
function lockedPartitionsOf({ machine, erased }: PartitionWipe): Partition[] {
  const isErased = (label: string) => erased.some((partition) => partition.label === label);
  if (!isErased("STATE")) return [];
  const locked = [...volumeKeysIn(documentsIn(machine.config))]
    .filter(([, keys]) => keys.length > 0 && keys.every((key) => valueAt(key, "lockToState")))
    .map(([id]) => id);
  return machine.partitions.filter(
    // Swap volumes hold no data.
    ({ label }) => locked.includes(label) && !isErased(label) && !label.startsWith("s-"),
  );
}

/** Returns what a wipe does to a path, by the innermost partition that is mounted around it. */
function fateOf(wipe: PartitionWipe, path: string): "erased" | "locked" | "kept" {
  const [partition] = wipe.machine.partitions
    .filter(({ mountPath }) => mountPath && isWithin(path, mountPath))
    .sort((a, b) => (b.mountPath as string).length - (a.mountPath as string).length);
  const holdsPath = ({ label }: Partition) => label === (partition?.label ?? "EPHEMERAL");
  if (wipe.erased.some(holdsPath)) return "erased";
  return lockedPartitionsOf(wipe).some(holdsPath) ? "locked" : "kept";
}

/** Selects the volumes on a wiped node. A volume without a hostname may be on any node. */
const volumesOn = ({ volumes }: Inventory, { node }: PartitionWipe) =>
  volumes.filter(({ hostname }) => hostname === undefined || hostname === node.hostname);

/** Lists the paths with content that a wipe erases or locks, except for disposable ones. */
async function findErasedContent(inventory: Inventory, wipe: PartitionWipe): Promise<string[]> {
  const { context } = inventory;
  const { address } = wipe.node;
  const isDestroyed = (path: string) => fateOf(wipe, path) !== "kept";
  const losesEtcd = !wipe.etcdHasCopy && (await hasContent(context.talos, address, etcdDirectory));
  const etcd = losesEtcd ? [etcdDirectory] : [];
  // If /var is kept, only the ETCD partition is erased.
  if (!isDestroyed("/var")) return etcd;

  const mounts = wipe.machine.partitions.flatMap(({ mountPath }) => mountPath ?? []);
  const volumes = volumesOn(inventory, wipe).flatMap(({ path }) => path ?? []);
  const paths = await findContent(context.talos, address, {
    ignored: [
      ...disposablePathsOf(wipe.machine.config),
      ...(wipe.erased.some(({ label }) => label === "STATE") ? identityPaths : []),
      ...inventory.disposable,
      ...mounts.filter((path) => !isDestroyed(path)),
      etcdDirectory,
    ],
    volumes: [...volumes.filter(isDestroyed), "/var/mnt/*"],
  });
  return [...etcd, ...paths.filter(isDestroyed)];
}

/**
 * Lists what a wipe loses: the content at `paths`, the replicas that leave the cluster with the
 * node, and the partitions that lose their key. Data with enough healthy copies is left out.
 */
async function listWipeLosses(
  inventory: Inventory,
  wipe: PartitionWipe,
  paths: readonly string[],
): Promise<DataLoss[]> {
  const { hostname, address } = wipe.node;
  const volumes = volumesOn(inventory, wipe);
  const lockedNote = "its only key is erased with STATE";

  const lossesAtPath = async (path: string): Promise<DataLoss[]> => {
    const volume = volumes.find((each) => each.path && relate(path, each.path) === "same");
    if (volume && (await hasEnoughCopies(inventory, volume))) return [];
    const notes = [
      path === etcdDirectory ? "etcd's data" : volume?.description,
      volume?.replication &&
        ((await noteOnUnconfirmed(inventory, volume)) ?? "too few healthy copies remain"),
      fateOf(wipe, path) === "locked" && lockedNote,
    ];
    return [{ hostname, name: path, description: notes.filter(Boolean).join("; ") }];
  };
  const lossesOfLeavingReplica = async (volume: Volume): Promise<DataLoss[]> => {
    const { path, name } = volume;
    // A replica that the wipe destroys is among `paths`, and must not be reported twice.
    if (path && fateOf(wipe, path) !== "kept") return [];
    if (await hasEnoughCopies(inventory, volume)) return [];
    const isEmpty =
      path && !path.includes("*") && !(await hasContent(inventory.context.talos, address, path));
    const note =
      (await noteOnUnconfirmed(inventory, volume)) ?? "too few healthy copies stay in the cluster";
    const description = `${volume.description}; ${note}`;
    return isEmpty ? [] : [{ hostname, name, description }];
  };

  const leaving = inventory.remainingNodes ? volumes.filter(({ replication }) => replication) : [];
  const unmounted = lockedPartitionsOf(wipe).filter(({ mountPath }) => !mountPath);
  return [
    ...(await pMap(paths, lossesAtPath, { concurrency: 4 })).flat(),
    ...(await pMap(leaving, lossesOfLeavingReplica, { concurrency: 4 })).flat(),
    ...unmounted.map(({ label }) => ({ hostname, name: label, description: lockedNote })),
  ];
}

async function hasEnoughCopies(inventory: Inventory, { replication }: Volume): Promise<boolean> {
  if (!replication || inventory.forgetsCopies) return false;
  let found = 0;
  for (const copy of replication.copies) {
    if ((await survives(inventory, copy)) && ++found === replication.needed) return true;
  }
  return false;
}

/** Returns the storage system's note, if a copy remains that may be out of date. */
async function noteOnUnconfirmed(inventory: Inventory, { replication }: Volume) {
  const { copies = [], note } = replication?.unconfirmed ?? {};
  for (const copy of copies) if (await survives(inventory, copy)) return note;
  return undefined;
}

/** Whether a replica is on a Ready node, is still on its disk, and is left alone by the command. */
async function survives(inventory: Inventory, { hostname, path }: Copy): Promise<boolean> {
  const { context, wipes, kubeNodes, remainingNodes } = inventory;
  const wipe = wipes.find(({ node }) => node.hostname === hostname);
  const leavesCluster = wipe && remainingNodes;
  // A copy whose directory is unknown may be anywhere in /var.
  const isDestroyed = wipe && fateOf(wipe, path ?? "/var") !== "kept";
  if (leavesCluster || isDestroyed) return false;
  const kubeNode = kubeNodes.get(hostname);
  if (!kubeNode || !isNodeReady(kubeNode)) return false;
  if (!path) return true;

  // Check the disk itself, because the storage system's status may predate a reinstall of the node.
  const declared = remainingNodes?.find((node) => node.hostname === hostname);
  // A remaining node has to answer, so its error is thrown, and `findDataLosses` tries again.
  if (declared) return hasContent(context.talos, declared.address, path);
  // Any other node need not answer. Its copy then does not count.
  const address = wipe?.node.address ?? internalAddressesOf(kubeNode)[0];
  if (!address || !mayProbe(context, address)) return false;
  return (await orUnknown(hasContent(context.talos, address, path))) ?? false;
}
