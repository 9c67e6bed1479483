/** Empties a control plane that may still have quorum, for `phoebe restore --replace`. */

import type { Partition } from "../../clients/talos/api.ts";
import { persistActiveConfig } from "../../rollout/actions/send-config.ts";
import { assertMembersDeclared } from "../../rollout/gates/etcd.ts";
import { withLeaseIfAvailable } from "../../rollout/gates/lease.ts";
import type { Context } from "../../rollout/model/context.ts";
import { waitFor } from "../../rollout/model/wait.ts";
import { readMembership } from "../../rollout/observe/etcd.ts";
import { saveEtcdData, sendWipe } from "../wipe.ts";
import { type Member, readMembers } from "./lost-quorum.ts";

/** Whether a member's etcd works. */
export const hasQuorum = ({ etcd }: Member) => etcd === "has-quorum";

/**
 * Checks that a working etcd has no member that the restore would leave running.
 *
 * @throws {StopError} If etcd has an undeclared member.
 */
export async function assertAllMembersReplaced(context: Context, members: readonly Member[]) {
  const working = members.find(hasQuorum);
  if (!working) return;
  const read = () => readMembership(context, working.node);
  assertMembersDeclared(
    context,
    await waitFor(context, "etcd's members", read, { code: "etcd-unavailable" }),
  );
}

/** A member, and what the user has agreed to erase on it. */
type Target = Member & { readonly partitions: readonly Partition[] };

/**
 * How often the wipes are sent. A wiped member only rejoins while most other members work, so the
 * second round is normally the last.
 */
const maxRounds = 3;

/**
 * Saves the members' data, and wipes all members. A member that comes back empty while the others
 * still work would rejoin them. So the wipes are sent together, and repeated for any member that
 * has rejoined.
 *
 * @param targets - The members as read after the user has confirmed, so that the copies have the
 *   latest writes.
 * @param awaitReboot - Waits until a member no longer has the boot ID of its `machine`.
 */
export async function wipeTogether(
  context: Context,
  targets: readonly Target[],
  awaitReboot: (member: Member) => Promise<void>,
): Promise<void> {
  let pending = targets.filter(({ machine }) => machine);
  const saveAndWipe = async (saved: readonly Member[], recheckLease?: () => Promise<void>) => {
    for (const { node } of pending) await persistActiveConfig(context, node);
    // After a CORRUPT alarm the members' data differs, so each is saved.
    for (const { node } of saved) await saveEtcdData(context, node, "rescued");
    await recheckLease?.();
    await sendWipes(context, pending);
  };
  const withData = pending.filter((each) => hasQuorum(each) || each.etcd === "failing-with-data");
  // Like a reset, never wait for the Lease that excludes other runs, because a rollout releases the
  // Lease between two nodes.
  if (pending.some(hasQuorum))
    await withLeaseIfAvailable(context, "a restore", (recheck) => saveAndWipe(withData, recheck));
  else await saveAndWipe(withData);

  for (let round = 1; ; round++) {
    for (const member of pending) await awaitReboot(member);
    const current = await readMembers(
      context,
      targets.map(({ node }) => node),
    );
    pending = targets
      .map((target, index) => ({ ...target, ...current[index] }))
      .filter(({ etcd, partitions }) => etcd !== "empty" && partitions.length > 0);
    if (pending.length === 0 || round === maxRounds) return;
    // A member that has joined again has no new data to save, unless the old cluster still works.
    await saveAndWipe(pending.filter(hasQuorum));
  }
}

/** Sends the wipes in parallel, and lets all of them end before it reports a failure. */
async function sendWipes(context: Context, targets: readonly Target[]): Promise<void> {
  const results = await Promise.allSettled(
    targets.map(({ node, machine, partitions }) =>
      sendWipe(context, node, { bootId: machine?.bootId, partitions }),
    ),
  );
  const failure = results.find((result) => result.status === "rejected");
  if (failure) throw failure.reason;
}
