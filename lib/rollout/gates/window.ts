/** The `window` gate. It keeps a CI job from beginning a disruption outside the maintenance windows. */

import { findNextOpening } from "../../config/maintenance.ts";
import { onlyUndoes } from "../halt/reverts.ts";
import type { ReadContext } from "../model/context.ts";
import { withApi } from "../observe/kubernetes.ts";
import { readBaseline } from "../observe/read-baseline.ts";
import { StopError } from "../stop/error.ts";
import type { GateRequest } from "./select.ts";

/**
 * Checks that a window is open. A node whose change has begun is finished, and the undo of an
 * unfinished rollout goes ahead.
 *
 * @throws {StopError} Says when the next window opens.
 */
export async function assertInWindow(
  context: ReadContext,
  { change, wasUnverified }: GateRequest,
): Promise<void> {
  if (wasUnverified) return;
  const opening = findNextOpening(context.cluster.windows ?? [], context.clock.now());
  if (!opening) return;
  const baseline = change && (await withApi(context, readBaseline));
  if (baseline && (change.restores || onlyUndoes(baseline, change))) return;
  const about = `${opening.toISOString().slice(0, 16).replace("T", " ")} UTC`;
  throw new StopError({ code: "outside-window", about });
}
