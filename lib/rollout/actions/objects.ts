/**
 * The change of the plain Kubernetes objects that Pulumi keeps up to date. It has the stages of a
 * release's change (release.ts): `beginObjects` adds the objects to the baseline, Pulumi's provider
 * writes them, and `finishRun` verifies the cluster.
 *
 * An object has an entry in the baseline's `releases`. The entry's `templates` begin with a digest
 * of the object before its first change, and are empty if the object did not exist.
 */

import pMap from "p-map";
import { UserError } from "../../util/errors.ts";
import { isWorkloadName } from "../../util/object-names.ts";
import { abbreviate } from "../../util/strings.ts";
import { recordReleases } from "../gates/baseline/gate.ts";
import { selectTesters } from "../gates/baseline/missing-tests.ts";
import { readObjectDigests } from "../gates/baseline/undone-releases.ts";
import { withReleaseLease } from "../gates/lease.ts";
import { describeBeforeChange } from "../health/release.ts";
import { type ChangedRelease, releasesIn } from "../model/baseline.ts";
import { type Context, rememberDisruption } from "../model/context.ts";
import type { Declared, NodeRef } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import { withApi } from "../observe/kubernetes.ts";
import { readBaseline } from "../observe/read-baseline.ts";
import { readRelease } from "../observe/release.ts";

/**
 * Records that Pulumi is about to create or update objects in a running cluster, and what worked
 * until then. It never halts, because the change may be the fix.
 *
 * @param names - In the form of util/object-names.ts.
 * @throws {StopError} If every node is paused.
 */
export async function beginObjects(context: Context, declared: Declared, names: readonly string[]) {
  await recordObjects(context, await selectTesters(context, declared), names);
}

/** Like `beginObjects`. `isOfTalos` says that the objects are those of Talos's manifests. */
export async function recordObjects(
  context: Context,
  peers: readonly NodeRef[],
  names: readonly string[],
  isOfTalos?: true,
): Promise<void> {
  const record = async () => {
    const objects = await pMap(names, (name) => describeObject(context, name, isOfTalos), {
      concurrency: 8,
    });
    await recordReleases(context, peers, objects);
    return { handsOver: false };
  };
  const recorded = releasesIn(await withApi(context, readBaseline));
  try {
    // The lease keeps nodes from changing while the baseline is taken. Later, this process may be
    // holding the lease for a release, and must not give it up.
    await (recorded.length === 0 ? withReleaseLease(context, "manifests", record) : record());
  } catch (error) {
    // An admission policy that refuses the baseline's update must not keep its own undo out.
    const areRecorded = names.every((name) => recorded.includes(name));
    if (!areRecorded || !(error instanceof UserError) || context.signal.aborted) throw error;
    warn(context, { text: `could not record the new change of ${abbreviate(names)}` });
  }
  rememberDisruption(context);
}

/** Describes an object right before its change, for the baseline. */
export async function describeObject(
  context: Context,
  name: string,
  isOfTalos?: true,
): Promise<ChangedRelease> {
  // A conversion webhook may be down. The object then counts as neither new nor undone.
  // Talos's objects may be secret, and are undone when the machine config is.
  const digests = (isOfTalos ? undefined : await readObjectDigests(context, name)) ?? ["unknown"];
  if (!isWorkloadName(name)) return { name, templates: digests, isOfTalos };
  const { workloads, ...scope } = await readRelease(context, name);
  const { templates, faults } = describeBeforeChange(name, workloads, scope);
  return { name, templates: [...digests, ...templates], faults, isOfTalos };
}
