/** Saves etcd's data on request, also from the members that have survived a lost quorum. */

import { takeSnapshot } from "../rollout/gates/snapshot.ts";
import type { ReadContext } from "../rollout/model/context.ts";
import type { NodeRef } from "../rollout/model/declared.ts";
import { attempt, orUnknown } from "../rollout/model/wait.ts";
import { readEtcdStatus, readLocalEtcd } from "../rollout/observe/etcd.ts";
import { etcdSatisfies } from "../rollout/observe/etcd-rules.ts";
import { RetryableError, UserError } from "../util/errors.ts";

/**
 * Takes a snapshot, and returns its path. Without quorum, saves the data of one member instead.
 *
 * @param verify - Throws a `UserError` if that member's data cannot be restored.
 * @throws {RetryableError} With each member's error.
 */
export async function backUpEtcd(
  context: ReadContext,
  verify: (file: string) => Promise<unknown>,
): Promise<string> {
  const { cluster, snapshots } = context;
  const members = await Promise.all(
    cluster.controlPlane.map(async (node) => {
      const [status, etcd] = await Promise.all([
        readEtcdStatus(context, node),
        orUnknown(readLocalEtcd(context, node)),
      ]);
      const hasQuorum = Boolean(status ? status.leaderId : etcd?.healthy);
      return {
        node,
        hasQuorum,
        isRunning: etcd !== undefined && etcdSatisfies(etcd, "is running"),
      };
    }),
  );
  const controlPlane = members.filter(({ hasQuorum }) => hasQuorum).map(({ node }) => node);
  if (controlPlane.length > 0)
    return takeSnapshot({ ...context, cluster: { ...cluster, controlPlane } }, "by-hand");

  const causes: string[] = [];
  // An etcd that does not run may have damaged data, so it comes last.
  for (const { node } of members.toSorted((a, b) => Number(b.isRunning) - Number(a.isRunning))) {
    const copy = async (file: string) => {
      await downloadEtcdData(context, node, file);
      await verify(file).catch((error) => {
        throw error instanceof UserError ? new RetryableError(error.message) : error;
      });
    };
    const path = await attempt(snapshots.save(`rescued-${node.hostname}`, copy));
    if (!(path instanceof RetryableError)) {
      context.log(`no member of etcd reports a quorum; saved the data of ${node.hostname}`);
      return path;
    }
    causes.push(`${node.hostname}: ${path.message}`);
  }
  throw new RetryableError(`no control plane node gave an etcd snapshot (${causes.join("; ")})`);
}

/** Writes one member's data to a file: a snapshot if etcd answers, and otherwise its database. */
export async function downloadEtcdData({ talos }: ReadContext, { address }: NodeRef, file: string) {
  // A snapshot request hangs on a member that has started without quorum.
  const snapshot = talos.etcdStatus(address).then(() => talos.snapshotEtcd(address, file));
  if (await attempt(snapshot)) await talos.copyEtcdDatabase(address, file);
}
