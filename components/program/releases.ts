/** Makes the changes of Pulumi's Kubernetes provider a part of the rollout, and of its summary. */

import {
  identityOf,
  type KubernetesObject,
  type Release,
  releaseKeyOf,
} from "../../lib/config/apps/types.ts";
import { mayBeCni } from "../../lib/config/apps/workloads.ts";
import { connectToObserve, type PlannedStack } from "../../lib/operations/plan-stack.ts";
import { checkManagedCni } from "../../lib/releases/cni-objects.ts";
import { hasEffect, restartsPods } from "../../lib/releases/edited-objects.ts";
import { beginObjects } from "../../lib/rollout/actions/objects.ts";
import { beginRelease } from "../../lib/rollout/actions/release.ts";
import {
  assertCniPace,
  type FindLostMembers,
  lostMemberFinder,
} from "../../lib/rollout/gates/cni-update.ts";
import { assertAppInWindow } from "../../lib/rollout/gates/window.ts";
import type { Context } from "../../lib/rollout/model/context.ts";
import { type Failure, failureOf } from "../../lib/rollout/model/events.ts";
import { createsCluster } from "../../lib/rollout/model/plan.ts";
import { tryApi, withApi } from "../../lib/rollout/observe/kubernetes.ts";
import { openSharedJournal } from "../../lib/rollout/progress/journal.ts";
import { withoutOutput } from "../../lib/rollout/progress/run.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { showStatus } from "./log.ts";

/** What the hooks of managed releases and objects call during an update. */
export interface ReleaseTracker {
  /**
   * Adds a release to the baseline. Call it right before Helm changes the release.
   *
   * @param needsWindow - Whether the change may only begin in a maintenance window.
   */
  begin(release: Release, operation: "create" | "update", needsWindow?: boolean): Promise<void>;
  fail(release: Release, failure: Failure): void;
  /** For the check of a CNI's update that precedes `begin`. */
  readonly findLostMembers: FindLostMembers;
  /**
   * Adds an object to the baseline. Call it right before the provider writes the object.
   *
   * @returns False if there is nothing to verify: the cluster is new, or the write has no effect.
   */
  beginObject(object: KubernetesObject, operation: "create" | "update"): Promise<boolean>;
}

/** Creates the tracker for one run. It contacts the cluster only if an app changes. */
export function trackReleases(planned: PlannedStack): ReleaseTracker {
  const { stack, declared } = planned;
  const contextFor = (release?: string): Context => {
    const connected = connectToObserve(stack, { log: showStatus });
    const cluster = { ...connected.cluster, windows: declared.cluster.windows };
    const context = { ...connected, cluster };
    const journal = openSharedJournal(projectRoot, declared.cluster);
    return journal ? withoutOutput(context, journal, { release }) : context;
  };
  const findLostMembers = () => lostMemberFinder(contextFor())();
  // Releases take turns, so that no release changes while the baseline is being taken for another.
  let turn = Promise.resolve();
  let ofObjects: Context | undefined;
  // The objects that wait for a turn share it, so that hundreds of them cost only a few writes.
  let waiting: { readonly names: string[]; readonly recorded: Promise<void> } | undefined;
  const queueObjects = (context: Context) => {
    const names: string[] = [];
    turn = turn.then(async () => {
      waiting = undefined;
      await beginObjects(context, declared, names).catch((error) => {
        context.report({ type: "failed", failure: failureOf(error) });
        throw error;
      });
    });
    return { names, recorded: turn };
  };

  return {
    begin(release, operation, needsWindow) {
      const name = releaseKeyOf(release);
      const change = { name, version: release.version, isInstall: operation === "create" };
      turn = turn.then(() => beginRelease(contextFor(name), planned, change, needsWindow));
      return turn;
    },
    async beginObject(object, operation) {
      if (createsCluster(planned.plan.work)) return false;
      ofObjects ??= contextFor();
      // Pulumi also "creates" an object that it only adopts.
      const isIdle =
        operation === "create" &&
        (await tryApi(ofObjects, (api) => hasEffect(api, object))) === false;
      if (isIdle) return false;
      const context = ofObjects;
      await assertAppInWindow(context, identityOf(object), () =>
        withApi(context, (api) => restartsPods(api, object)),
      ).catch((error) => {
        context.report({ type: "failed", failure: failureOf(error) });
        throw error;
      });
      if (mayBeCni(object))
        await assertCniPace(ofObjects, (api) => checkManagedCni(api, [object], findLostMembers));
      waiting ??= queueObjects(ofObjects);
      waiting.names.push(identityOf(object));
      await waiting.recorded;
      return true;
    },
    findLostMembers,
    fail(release, failure) {
      const name = releaseKeyOf(release);
      contextFor(name).report({ type: "failed", release: name, failure });
    },
  };
}
