/** Holds a change (change.ts) back while its node's next boot would hang (validation/next-boot.ts). */

import { configsOf, disruptedBy } from "../model/change.ts";
import type { ProbeType } from "../model/conditions.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { nameOf } from "../model/declared.ts";
import { retryIfAny, waitFor } from "../model/wait.ts";
import { readTimeFault } from "../observe/time.ts";
import { runProbes } from "../probes/probes.ts";
import { toCondition } from "../probes/result.ts";
import type { Remedy } from "../stop/remedy.ts";
import { judgeBoot, type NextBoot, probesForBoot } from "../validation/next-boot.ts";
import type { Attempt } from "./pending-change.ts";

/** How long a time server or a registry may be away, as during its own restart. */
const outageSeconds = 120;

/**
 * Waits until nothing is known to keep the node from booting. Call it before the drain, once the
 * node's probes are selected. It repeats those that a boot needs and that have not passed.
 *
 * @throws {StopError} Quotes the probe's error.
 */
export function waitUntilBootable(context: Context, attempt: Attempt): Promise<void> {
  const { probes } = attempt;
  return waitForBoot(context, attempt, (type) => probes?.includes(type) === false);
}

/**
 * Like `waitUntilBootable`, but starts no pod. Call it right before each disruptive request, because
 * the time server may have failed since, or may have been one of the evicted pods.
 */
export function recheckBoot(context: Context, attempt: Attempt): Promise<void> {
  return waitForBoot(context, attempt, () => false);
}

async function waitForBoot(
  context: Context,
  attempt: Attempt,
  repeats: (type: ProbeType) => boolean,
): Promise<void> {
  const boot = nextBootOf(attempt);
  if (!boot) return;
  const { node, machine } = boot;
  const needed = probesForBoot(boot);
  const repeated = needed.filter(repeats);
  const readsTime = needed.includes("TimeServerAnswers") && !repeats("TimeServerAnswers");
  const probed = { node, config: machine.active, peers: attempt.target.peers };

  let remedies: Remedy[] = [];
  const check = async () => {
    const [results, timeFault = []] = await Promise.all([
      runProbes(context, probed, repeated),
      readsTime ? readTimeFault(context, node) : undefined,
    ]);
    const faults = results.map(toCondition).concat(timeFault);
    const refusals = judgeBoot(boot, faults, allowedIn(context), context.overrides.allow);
    remedies = refusals.flatMap((each) => each.remedies);
    retryIfAny(refusals.map(({ message }) => message));
  };
  await waitFor(context, `what ${nameOf(node)} needs for its next boot`, check, {
    code: "boot-would-hang",
    nodes: [node],
    timeoutSeconds: Math.min(outageSeconds, context.cluster.nodeTimeoutSeconds),
    backsOff: true,
    remedies: () => remedies,
  });
}

/** Undefined if the change does not reboot, or if nothing depends on the node yet. */
function nextBootOf({ target, change, probes }: Attempt): NextBoot | undefined {
  const { node, observedNode: machine, situation } = target;
  if (disruptedBy(change) !== "reboot" || situation === "not-joined") return undefined;
  const image = change.type === "upgrade" ? node : machine;
  const config = configsOf(change).at(-1) ?? machine.active;
  return { node, machine, image, config, required: probes };
}
