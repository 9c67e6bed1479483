/** Empties a control plane that may still have quorum, for `phoebe restore --replace`. */

import type { Partition } from "../../clients/talos/api.ts";
import { persistActiveConfig } from "../../rollout/actions/send-config.ts";
import { withLeaseIfAvailable } from "../../rollout/gates/lease.ts";
import type { Context } from "../../rollout/model/context.ts";
import { waitFor } from "../../rollout/model/wait.ts";
import { assertMembersDeclared, readMembership } from "../../rollout/observe/etcd.ts";
import { saveEtcdData, sendWipe } from "../wipe.ts";
import type { Member } from "./lost-quorum.ts";

/** Whether a member's etcd works. */
export const hasQuorum = ({ etcd }: Member) => etcd === "has-quorum";

/**
 * Checks that a working etcd has no member that the restore would leave running.
 *
 * @throws {RolloutError} If it has an undeclared one.
 */
export async function assertAllMembersReplaced(context: Context, members: readonly Member[]) {
  const working = members.find(hasQuorum);
  if (!working) return;
  const read = () => readMembership(context, working.node);
  assertMembersDeclared(
    context,
    await waitFor(context, "etcd's members", read, { helpTopic: "etcd" }),
  );
}

/**
 * Saves the working members' data, and sends all wipes without waiting for a reboot in between: a
 * member that came back empty would join the others again, and the old cluster would live on.
 *
 * @param members - As they are after the prompt, so that the copies have the latest writes.
 */
export async function wipeTogether(
  context: Context,
  members: readonly (Member & { readonly partitions: readonly Partition[] })[],
): Promise<void> {
  const saveAndWipe = async (recheckLease?: () => Promise<void>) => {
    for (const { node, machine } of members) if (machine) await persistActiveConfig(context, node);
    // After a CORRUPT alarm the members' data differs, so each is saved.
    for (const { node } of members.filter(hasQuorum)) await saveEtcdData(context, node, "rescued");
    await recheckLease?.();
    for (const { node, machine, partitions } of members) {
      if (machine && partitions.length > 0)
        await sendWipe(context, node, { ...machine, partitions });
    }
  };
  // Like a reset, it never queues for the lease, which a rollout releases between two nodes.
  if (members.some(hasQuorum)) await withLeaseIfAvailable(context, "a restore", saveAndWipe);
  else await saveAndWipe();
}
