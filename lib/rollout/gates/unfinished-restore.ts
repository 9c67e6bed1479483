/** Stops a run whose plan was not refused for an unfinished restore, because it had repairs. */

import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import type { Observed } from "../observe/observe.ts";
import { findStaleWorkers } from "../observe/unfinished-restore.ts";
import { StopError } from "../stop/error.ts";
import { unfinishedRestoreStop } from "../validation/unfinished-restore.ts";

/** @throws {StopError} If one of these nodes is a worker that a restore has yet to reboot. */
export async function assertRestoreFinished(
  context: ReadContext,
  nodes: readonly NodeRef[],
  observed?: Observed,
): Promise<void> {
  const stale = await findStaleWorkers(context, nodes, observed);
  if (stale.length > 0) throw new StopError(unfinishedRestoreStop(stale));
}
