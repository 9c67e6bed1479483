/** Finds out whether the releases and objects that a rollout has changed have gone back. */

import { isObjectName } from "../../../util/object-names.ts";
import { isUndone } from "../../health/release.ts";
import { type Baseline, type ChangedRelease, isReverted, testsIn } from "../../model/baseline.ts";
import type { Context } from "../../model/context.ts";
import { tryApi, withApi } from "../../observe/kubernetes.ts";
import { readContentDigest } from "../../observe/objects.ts";
import { readRelease } from "../../observe/release.ts";
import { updateBaseline } from "./write.ts";

/** Whether every release and object that a rollout has changed is back where it was. */
export async function areReleasesUndone(context: Context, baseline: Baseline): Promise<boolean> {
  const { objects = [], releases = [] } = Object.groupBy(baseline.releases ?? [], ({ name }) =>
    isObjectName(name) ? "objects" : "releases",
  );
  if (!releases.every(({ hasChangedAgain }) => hasChangedAgain)) return false;
  for (const object of objects)
    if (!(object.isOfTalos ? isReverted(baseline) : await isObjectUndone(context, object)))
      return false;
  const check = async (release: ChangedRelease) =>
    isUndone(release, (await readRelease(context, release.name)).workloads);
  return (await Promise.all(releases.map(check))).every(Boolean);
}

/** Returns an object's digest, or none if it does not exist. Undefined if it cannot be read. */
export const readObjectDigests = (context: Context, name: string): Promise<string[] | undefined> =>
  tryApi(context, async (api) => [(await readContentDigest(api, name)) ?? []].flat());

/** Whether an object is as it was before the rollout. A new object has to be gone. */
async function isObjectUndone(
  context: Context,
  { name, templates }: ChangedRelease,
): Promise<boolean> {
  const digests = await readObjectDigests(context, name);
  return digests !== undefined && digests[0] === templates[0];
}

/** Stores that the releases have gone back, if a failure may end by that. Returns the baseline. */
export async function noteUndoneReleases(context: Context, baseline: Baseline | undefined) {
  const mayMatter =
    baseline?.releases && !baseline.areReleasesUndone && testsIn(baseline, "failure").length > 0;
  if (!mayMatter || !(await areReleasesUndone(context, baseline))) return baseline;
  return withApi(context, (api) =>
    updateBaseline(api, (stored) => ({ ...stored, areReleasesUndone: true })),
  );
}
