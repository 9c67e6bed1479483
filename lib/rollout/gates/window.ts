/** The `window` gate. It keeps a CI job from beginning a disruption outside the maintenance windows. */

import { findNextOpening, formatOpening } from "../../config/maintenance.ts";
import { onlyUndoes } from "../halt/reverts.ts";
import type { ReadContext } from "../model/context.ts";
import { withApi } from "../observe/kubernetes.ts";
import { readBaseline } from "../observe/read-baseline.ts";
import { listAppsInHand } from "../plan/window.ts";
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
  throw stopUntil(opening);
}

/**
 * Checks that a window is open before a release or an object takes pods down. The fix or the revert
 * of its own failed change goes ahead.
 *
 * @param disrupts - Asked only if no window is open.
 * @throws {StopError} Says when the next window opens.
 */
export async function assertAppInWindow(
  context: ReadContext,
  name: string,
  disrupts: () => boolean | Promise<boolean>,
): Promise<void> {
  const opening = findNextOpening(context.cluster.windows ?? [], context.clock.now());
  if (!opening || !(await disrupts())) return;
  if (!listAppsInHand(await withApi(context, readBaseline)).includes(name))
    throw stopUntil(opening);
}

const stopUntil = (opening: Date) =>
  new StopError({ code: "outside-window", about: formatOpening(opening) });
