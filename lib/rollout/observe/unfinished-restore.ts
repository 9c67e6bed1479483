/**
 * Finds the *stale* workers: those that have not rebooted since etcd was restored. Their kubelets
 * have cached revisions that are newer than the snapshot's, and so miss every change.
 */

import pMap from "p-map";
import type { ReadContext } from "../model/context.ts";
import { isControlPlane, type NodeRef } from "../model/declared.ts";
import { parseMark, type RestoreMark, restoreMarkKey } from "../model/restore-record.ts";
import { orUnknown } from "../model/wait.ts";
import type { Observed } from "./observe.ts";

/** Repeats a failed request once, because a single lost answer must not hide a restore. */
const ask = async <T>(request: () => Promise<T>) => orUnknown(request().catch(request));

/** Returns when a node's kubelet started, which is after its clock was set. 0 if it does not run. */
export async function readKubeletStart({ talos }: ReadContext, { address }: NodeRef) {
  const starts = await ask(() => talos.serviceStarts(address));
  return Date.parse(starts?.kubelet ?? "") / 1000 || 0;
}

/**
 * Reads the marks of past restores from the control plane, and adds this computer's record.
 *
 * @param answers - Whether a node is worth a request.
 */
export async function readRestoreMarks(
  { cluster, snapshots, talos }: ReadContext,
  answers: (node: NodeRef) => boolean = () => true,
): Promise<RestoreMark[]> {
  const read = async (node: NodeRef) =>
    parseMark(node, await ask(() => talos.metaValue(node.address, restoreMarkKey))) ?? [];
  const marks = await Promise.all(cluster.controlPlane.filter(answers).map(read));
  const bootIds = snapshots.bootsBeforeRestore();
  return [...marks.flat(), ...(bootIds ? [{ bootIds, notBefore: 0 }] : [])];
}

/** Selects the stale workers among the nodes that answer. Without a mark, it sends no request. */
export async function selectStaleWorkers<Node extends NodeRef>(
  context: ReadContext,
  nodes: readonly Node[],
  marks: readonly RestoreMark[],
): Promise<Node[]> {
  const ifStale = async (node: Node): Promise<Node[]> => {
    const bootIds = marks.flatMap((mark) => mark.bootIds[node.hostname] ?? []);
    const bootId = bootIds.length > 0 && (await ask(() => context.talos.bootId(node.address)));
    if (bootId && bootIds.includes(bootId)) return [node];
    // A restore has no boot ID of a worker that was paused, cut off, or not declared.
    const missed = marks.filter((mark) => !mark.bootIds[node.hostname] && mark.notBefore > 0);
    const startedAt = missed.length > 0 ? await readKubeletStart(context, node) : 0;
    return startedAt > 0 && missed.some(({ notBefore }) => startedAt < notBefore) ? [node] : [];
  };
  const workers = nodes.filter((node) => !isControlPlane(node));
  return (await pMap(workers, ifStale, { concurrency: 8 })).flat();
}

/**
 * Returns the hostnames of the stale workers that are not paused.
 *
 * @param observed - Spares the requests to the nodes that have not answered.
 */
export async function findStaleWorkers(
  context: ReadContext,
  nodes: readonly (NodeRef & { readonly paused?: boolean })[],
  observed?: Observed,
): Promise<string[]> {
  const answers = ({ hostname }: NodeRef) =>
    !observed || observed.nodes.get(hostname)?.state === "configured";
  const workers = nodes.filter((node) => !isControlPlane(node) && !node.paused && answers(node));
  const marks = workers.length > 0 ? await readRestoreMarks(context, answers) : [];
  return (await selectStaleWorkers(context, workers, marks)).map(({ hostname }) => hostname);
}
