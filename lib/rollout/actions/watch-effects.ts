/**
 * Finds the damage of a config change that leaves its node looking healthy: a Talos controller that
 * keeps failing, or an etcd member that is cut off. Either would otherwise show only at the next
 * boot, or on the next node.
 */

import { blamesDependency, type ControllerFailure } from "../../clients/talos/logs.ts";
import type { ConfigMode } from "../../machine-config/impact.ts";
import { RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import { type NodeRef, nameOf } from "../model/declared.ts";
import { RolloutError, runbook, sleep, waitUpTo } from "../model/wait.ts";
import { controllerCondition, unrecovered } from "../observe/controllers.ts";
import { type EtcdLink, etcdLinkConditions, readEtcdLinks } from "../observe/etcd-links.ts";
import { type Condition, failing, messagesOf } from "../model/conditions.ts";
import { explainNode } from "../observe/causes.ts";
import { acceptAdvice } from "../health/regressions.ts";

/** What a node was like before its config changed. */
export interface EffectsBefore {
  readonly failingControllers: readonly string[];
  /** Undefined if the edit cannot affect the network. */
  readonly etcdLinks: readonly EtcdLink[] | undefined;
}

/** Talos's controllers act on a config up to 1.3 s after it was applied (observed on Talos 1.13). */
const reactionSeconds = 2;

/** How often a fault must recur, besides lasting for `phoebe:minReadySeconds`, to be certain. */
const recurrences = 3;

/**
 * Reads what `watchEffects` compares with. A node that does not answer has nothing excused.
 *
 * @param hadApi - Whether the Kubernetes API was ready when the change was planned.
 */
export async function readEffectsBefore(
  context: Context,
  node: NodeRef,
  mode: ConfigMode,
  hadApi: boolean,
): Promise<EffectsBefore> {
  let failures: ControllerFailure[] = [];
  await waitUpTo(context, 15, nameOf(node), async () => {
    failures = unrecovered(
      await context.talos.controllerFailures(node.address),
      context.clock.now(),
    );
  });
  const readLinks = hadApi ? readLinksPatiently : readEtcdLinks;
  return {
    failingControllers: failures.map(({ controller }) => controller),
    etcdLinks: mode === "live" ? undefined : await readLinks(context, node),
  };
}

/** A brief API outage must not hide that the links were open. */
async function readLinksPatiently(context: Context, node: NodeRef): Promise<EtcdLink[]> {
  let links: EtcdLink[] = [];
  await waitUpTo(context, 15, "the connections between etcd's members", async () => {
    links = await readEtcdLinks(context, node);
    if (links.length > 0 && links.every(({ state }) => state === "untested"))
      throw new RetryableError("no API server could test them");
  });
  return links;
}

/**
 * Returns a check, for a config that has just been applied, which lists the conditions that were
 * fine before and are not now.
 *
 * @param options.failsFast - Whether the check throws a `RolloutError` once a fault is certain.
 *   After a rollback it is not, because a controller may wait 90 s for its next run.
 * @param options.configs - The configs whose secrets an error may quote.
 * @param options.tolerates - Whether a fault is in the baseline or accepted. It never throws then.
 */
export function watchEffects(
  context: Context,
  node: NodeRef,
  before: EffectsBefore,
  options: {
    readonly failsFast: boolean;
    readonly configs: readonly string[];
    readonly tolerates: (fault: Condition) => boolean;
  },
): () => Promise<Condition[]> {
  const { clock, talos } = context;
  const appliedAt = clock.now();
  const isCertain = persistenceTracker(context.cluster.minReadySeconds);
  let probes = 0;

  return async () => {
    await sleep(context, Math.max(0, appliedAt + reactionSeconds - clock.now()));
    const links = before.etcdLinks
      ? etcdLinkConditions(node, await readEtcdLinks(context, node), before.etcdLinks)
      : [];
    const failures = unrecovered(await talos.controllerFailures(node.address), clock.now()).filter(
      ({ controller }) => !before.failingControllers.includes(controller),
    );
    const conditions = [...failures.map((failure) => controllerCondition(node, failure)), ...links];
    const faults = failing(conditions).filter((fault) => !options.tolerates(fault));

    probes++;
    const sightings = [
      ...failures
        .filter(({ error }) => !blamesDependency(error))
        .map(({ controller, count, failedAt }) => ({ id: controller, count, at: failedAt })),
      ...failing(links).map(({ subject }) => ({
        id: subject.part,
        count: probes,
        at: clock.now(),
      })),
    ].filter(({ id }) => faults.some(({ subject }) => subject.part === id));
    if (!isCertain(sightings) || !options.failsFast) return conditions;

    const causes = await explainNode(context, node, options.configs);
    const problems = [...messagesOf(faults), ...causes].join("; ");
    const advice = acceptAdvice(faults, context.overrides.acceptRegressions);
    throw new RolloutError(
      `On ${node.hostname}, ${problems}. See ${runbook.unhealthy}.\n${advice}`,
    );
  };
}

/** A fault, how often it has occurred, and when it last did, in seconds. */
interface Sighting {
  readonly id: string | undefined;
  readonly count: number;
  readonly at: number;
}

/** Returns a function that takes the current faults, and says whether one of them has persisted. */
function persistenceTracker(seconds: number) {
  let firsts: readonly Sighting[] = [];
  return (sightings: readonly Sighting[]): boolean => {
    const firstOf = (current: Sighting) => firsts.find(({ id }) => id === current.id) ?? current;
    firsts = sightings.map(firstOf);
    return sightings.some(
      (last) =>
        last.count - firstOf(last).count >= recurrences && last.at - firstOf(last).at >= seconds,
    );
  };
}
