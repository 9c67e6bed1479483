/** Makes the changes of Pulumi's Kubernetes provider a part of the rollout, and of its summary. */

import { type Release, releaseKeyOf } from "../../lib/config/apps/types.ts";
import { connectToObserve, type PlannedStack } from "../../lib/operations/plan-stack.ts";
import { beginRelease } from "../../lib/rollout/actions/release.ts";
import type { Context } from "../../lib/rollout/model/context.ts";
import type { Failure } from "../../lib/rollout/model/events.ts";
import { openSharedJournal } from "../../lib/rollout/progress/journal.ts";
import { withoutOutput } from "../../lib/rollout/progress/run.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { showStatus } from "./log.ts";

/** What the hooks of a managed release call during an update. */
export interface ReleaseTracker {
  /** Adds a release to the baseline. Call it right before Helm changes the release. */
  begin(release: Release, operation: "create" | "update"): Promise<void>;
  fail(release: Release, failure: Failure): void;
}

/** Creates the tracker for one run. It contacts the cluster only if a release changes. */
export function trackReleases(planned: PlannedStack): ReleaseTracker {
  const { stack, declared } = planned;
  const contextFor = (release: string): Context => {
    const context = connectToObserve(stack, { log: showStatus });
    const journal = openSharedJournal(projectRoot, declared.cluster);
    return journal ? withoutOutput(context, journal, { release }) : context;
  };
  // Releases take turns, so that no release changes while the baseline is being taken for another.
  let turn = Promise.resolve();

  return {
    begin(release, operation) {
      const name = releaseKeyOf(release);
      const change = { name, version: release.version, isInstall: operation === "create" };
      turn = turn.then(() => beginRelease(contextFor(name), planned, change));
      return turn;
    },
    fail(release, failure) {
      const name = releaseKeyOf(release);
      contextFor(name).report({ type: "failed", release: name, failure });
    },
  };
}
