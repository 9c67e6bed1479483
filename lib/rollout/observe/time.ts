/** Reads whether a node reaches a time server. Talos's API asks by plain NTP, even if it uses NTS. */

import { editsTime } from "../../machine-config/boot-settings.ts";
import { modeOf } from "../../machine-config/impact.ts";
import { waitsForTime } from "../../machine-config/next-boot.ts";
import { changesBetween, documentsIn } from "../../machine-config/parse.ts";
import { oneLine } from "../../util/lines.ts";
import { type Condition, condition, nodeSubject, probeNames } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { orUnknown, sleep } from "../model/wait.ts";

export const noTimeServer = "it reaches no time server";

/** The pauses before a query is repeated. A packet can get lost, and servers limit their rate. */
const retrySeconds = [3, 5];

/** Returns a fault if none of a node's time servers answers. Undefined if that is unknown, too. */
export async function readTimeFault(
  context: ReadContext,
  node: NodeRef,
): Promise<Condition | undefined> {
  const ask = () => orUnknown(context.talos.timeServerError(node.address));
  let error = await ask();
  for (const seconds of retrySeconds) {
    if (error === undefined) break;
    await sleep(context, seconds);
    error = await ask();
  }
  if (error === undefined) return undefined;
  const subject = nodeSubject(node, probeNames.TimeServerAnswers);
  const fault = { reason: "NoTime", message: noTimeServer, error };
  return condition(subject, "TimeServerAnswers", fault);
}

/** Returns the error of a node's time servers as one line to show, if none of them answers. */
export async function readTimeError({ talos }: ReadContext, { address }: NodeRef) {
  const error = await orUnknown(talos.timeServerError(address));
  // Without the node's config, its secrets could not be hidden.
  const configs = error && (await orUnknown(talos.configs(address)));
  return configs ? oneLine(hideQuotedValues(error, [configs.active])) : undefined;
}

/**
 * Whether a node's plan depends on its time server: a boot that waits for it is coming, or the edit
 * may replace it.
 */
export function planDependsOnTime(
  { active, talosVersion }: { readonly active: string; readonly talosVersion: string },
  declared: string | undefined,
  getsImage: boolean,
): boolean {
  if (declared === undefined) return false;
  if (!waitsForTime(documentsIn(active))) return waitsForTime(documentsIn(declared));
  const reboots = () => modeOf(changesBetween(active, declared), talosVersion) === "reboot";
  return getsImage || editsTime(active, declared) || reboots();
}
