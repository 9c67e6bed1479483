/** Finishes the verification that an earlier run has left unfinished. */

import type { NodeMetadata } from "../../machine-config/node-metadata.ts";
import { updateBaseline } from "../gates/baseline/write.ts";
import { withGates } from "../gates/gates.ts";
import { withActiveConfig } from "../halt/transitions.ts";
import type { Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { completeChange } from "../model/node-state.ts";
import { repairScopeOf, stateIdOf } from "../model/skips.ts";
import { waitFor } from "../model/wait.ts";
import { withApi } from "../observe/kubernetes.ts";
import type { LaterRepairs } from "./change-target.ts";
import type { Expectation } from "./check-node.ts";
import { metadataToApply } from "./node-metadata.ts";
import { writeTransition } from "./pending-change.ts";
import { persistActiveConfig } from "./send-config.ts";
import { untilTimeout, type Verdict, type VerificationTiming, verifyNode } from "./verify.ts";

/**
 * Verifies and uncordons a node whose change an earlier run did not finish verifying. It checks the
 * node against its active config, which may differ from the declared one.
 *
 * @param options.metadata - A worker's declared labels and taints.
 * @param options.peers - The declared nodes that are not paused.
 * @param options.persists - Whether to make the active config permanent first. A config that is
 *   still in try mode would otherwise revert during its verification.
 * @param options.laterRepairs - Present if the verdict may be postponed (halt/postpone.ts).
 */
export function resumeVerification(
  context: Context,
  node: NodeRef,
  options: {
    readonly metadata?: NodeMetadata;
    readonly peers: readonly NodeRef[];
    readonly persists?: boolean;
    readonly laterRepairs?: LaterRepairs;
  } & Partial<VerificationTiming>,
): Promise<Verdict> {
  const { metadata, peers, persists, laterRepairs, ...ownTiming } = options;
  // Until this process holds the lease, the change may belong to a run that is still making it.
  const request = {
    disruption: "verify",
    node,
    skipScope: repairScopeOf(node),
    peers: [],
  } as const;
  return withGates(context, request, async (recheckLease) => {
    if (persists) await persistActiveConfig(context, node);
    const { active: config } = await waitFor(context, nameOf(node), () =>
      context.talos.configs(node.address),
    );
    const baseline = await withApi(context, (api) =>
      updateBaseline(api, (stored) => withActiveConfig(stored, node.hostname, stateIdOf(config))),
    );
    const expected: Expectation = {
      config,
      before: undefined,
      usesRecordedHealth: true,
      peers,
      baseline,
      metadata: metadataToApply(metadata, config),
      laterRepairs,
    };
    const timing = { ...untilTimeout, ...ownTiming };
    const listener = { beforeWrite: recheckLease };
    const verdict = await verifyNode(context, node, expected, timing, listener);
    await recheckLease();
    if (verdict === "passed") await writeTransition(context, node, completeChange);
    return verdict;
  });
}
