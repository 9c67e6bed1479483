/**
 * Adds plain Kubernetes objects to the baseline. An object reaches the whole cluster at once, as a
 * release does, so it has an entry in `releases`. The entry's `templates` begin with a digest of the
 * object before its first change, and are empty if the object did not exist.
 */

import { isWorkloadName } from "../../../util/object-names.ts";
import { withKnownProbes } from "../../halt/evidence.ts";
import { currentProbesIn } from "../../halt/take-baseline.ts";
import {
  afterReleaseBegan,
  afterReleaseRolledOut,
  withoutRegressions,
} from "../../halt/transitions.ts";
import {
  type Baseline,
  type ChangedRelease,
  emptyBaseline,
  isHaltStanding,
  releasesIn,
} from "../../model/baseline.ts";
import type { Context } from "../../model/context.ts";
import { hostnamesOf, type NodeRef } from "../../model/declared.ts";
import { isNodeReady, listNodes, withApi } from "../../observe/kubernetes.ts";
import { readBaseline } from "../../observe/read-baseline.ts";
import { findWorkingProbes, lastFailedProbesIn } from "../../probes/cluster.ts";
import { clusterReader } from "./compare.ts";
import { awaitTestable, mayBeUntestable } from "./evidence.ts";
import { writeBaseline } from "./write.ts";

/**
 * Adds objects to the baseline, and takes the baseline first if there is none. Unlike a release, an
 * object need not be testable beforehand: a quota or an admission policy may be what keeps the test
 * pods from starting, and the change may be its repair. The end of the run still needs the tests.
 *
 * @param peers - The declared nodes that are not paused.
 * @param earlier - The stored baseline.
 */
export async function recordObjects(
  context: Context,
  peers: readonly NodeRef[],
  earlier: Baseline | undefined,
  objects: readonly ChangedRelease[],
): Promise<void> {
  // Without a Ready node, nothing works that an object could break.
  const needsBaseline = !earlier?.releases && (await withApi(context, listNodes)).some(isNodeReady);
  const known = currentProbesIn(earlier, context.clusterClock.now());
  const probed = needsBaseline ? await findWorkingProbes(context, peers, known?.probes) : known;
  const readCluster = clusterReader(context, peers);

  await withApi(context, async (api) => {
    const stored = await readBaseline(api);
    const baseline = needsBaseline
      ? (await readCluster(api, stored)).current
      : (stored ?? emptyBaseline(context.clusterClock.now()));
    const next = objects.reduce(afterObjectBegan, withKnownProbes(baseline, probed));
    // A probe that has failed may have no room to show that the undo or the fix has worked.
    const changesAgain = objects.some(({ name }) => releasesIn(stored).includes(name));
    const mayBeFixed = changesAgain ? lastFailedProbesIn(next) : [];
    await writeBaseline(api, stored, withoutRegressions(next, mayBeFixed));
  });
}

/** Adds an object. Only a workload has pods to wait for. */
function afterObjectBegan(baseline: Baseline, object: ChangedRelease): Baseline {
  const next = afterReleaseBegan(baseline, object);
  return isWorkloadName(object.name) ? next : afterReleaseRolledOut(next, object.name);
}

/**
 * Waits until a release could be tested, if objects have taken the baseline without that wait.
 *
 * @throws {StopError} If no node could test the release.
 */
export async function awaitTestableAfterObjects(
  context: Context,
  peers: readonly NodeRef[],
): Promise<void> {
  const baseline = await withApi(context, readBaseline);
  if (baseline?.probes && !isHaltStanding(baseline) && mayBeUntestable(baseline))
    await awaitTestable(context, peers, { hostnames: hostnamesOf(peers) }, baseline.probes);
}
