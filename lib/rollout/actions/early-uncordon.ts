/**
 * Uncordons a rebooted node as soon as it has passed its first health check and its probes. Its
 * storage replicas and pinned pods then recover during `minReadySeconds` instead of afterwards.
 * The node stays unverified until its second check, and the next node or batch waits for that.
 */

import type { Gates } from "../gates/gates.ts";
import type { Context } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { cordonAgain, uncordon } from "../model/node-state.ts";
import { tryTransition, writeTransition } from "./pending-change.ts";
import type { VerificationListener } from "./verify.ts";

/**
 * Returns the listener for a drained node's verification. If a later check fails, the node is
 * cordoned again at once. It then stays cordoned until it has passed, so that a node that keeps
 * restarting does not get new pods after each restart.
 */
export function uncordonEarly(context: Context, node: NodeRef, gates: Gates): VerificationListener {
  let state: "drained" | "uncordoned" | "cordoned again" = "drained";
  return {
    async beforeSecondCheck() {
      if (state !== "drained") return;
      await gates.confirmLease();
      state = "uncordoned";
      await writeTransition(context, node, uncordon);
    },
    async afterFailedCheck() {
      if (state !== "uncordoned") return;
      await gates.assertLeaseNotTaken();
      // The node's failure may have taken the API down. The next failed check then tries again.
      if (await tryTransition(context, node, cordonAgain)) state = "cordoned again";
    },
  };
}
