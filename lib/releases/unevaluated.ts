/** Refuses a run that would install what cannot be evaluated (config/apps/unevaluated.ts). */

import {
  type AddOn,
  type Apps,
  type FluxRelease,
  releaseKeyOf,
  type Unevaluated,
} from "../config/apps/types.ts";
import { listByFile, unevaluatedReleasesIn } from "../config/apps/unevaluated.ts";
import { deploysAddOn } from "../config/machines/addon-checks.ts";
import { isControlPlane } from "../rollout/model/declared.ts";
import { applyOverrides, type Finding, refusal } from "../rollout/model/finding.ts";
import { createsCluster } from "../rollout/model/plan.ts";
import { isNewCluster } from "../rollout/observe/observe.ts";
import { planBootstrap } from "../rollout/plan/bootstrap.ts";
import { overridesOf, type PlanSources } from "../rollout/plan/sources.ts";
import { edit } from "../rollout/stop/remedy.ts";
import { UserError } from "../util/errors.ts";
import type { ApiReader } from "./api.ts";
import { needsCrds } from "./crds.ts";
import { readBootstrapHistory } from "./history.ts";
import { type ObservedApps, pendingInstalls } from "./observe.ts";

/**
 * Lists the parts that a run needs. Nothing says which objects a part has, so they count as needed
 * together with the release that they follow, or with any release that they precede.
 *
 * @param api - Undefined if no API server is reachable. The run then installs none of the parts.
 */
async function findNeededParts(
  api: ApiReader | undefined,
  stack: Pick<Apps, "releases" | "manifests" | "unevaluated">,
  apps: ObservedApps,
): Promise<Unevaluated[]> {
  if (!api) return [];
  const releases = unevaluatedReleasesIn(stack);
  const absent = await Promise.all(releases.map((release) => isKnownAbsent(api, release)));
  const installed = [...pendingInstalls(stack, apps), ...releases.filter((_, at) => absent[at])];
  return stack.unevaluated.filter((part) =>
    "release" in part
      ? installed.map(releaseKeyOf).includes(releaseKeyOf(part.release))
      : installed.some(({ lifecycle }) => lifecycle !== "crds"),
  );
}

/** A failed read blocks nothing, because the run may be the repair of the API. */
async function isKnownAbsent(api: ApiReader, release: FluxRelease): Promise<boolean> {
  try {
    if (release.lifecycle === "crds") return await needsCrds(api, release);
    return (await readBootstrapHistory(api, release)).isAbsent;
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    return false;
  }
}

/** Refuses an edit with which Talos begins to deploy an add-on that a release of Flux replaces. */
function checkNewAddOns(parts: readonly Unevaluated[], { declared, observed }: PlanSources) {
  const configs = declared.nodes.filter(isControlPlane).flatMap(({ hostname }) => {
    const machine = observed.nodes.get(hostname);
    return machine?.state === "configured" ? machine.active : [];
  });
  const isNew = (addOn: AddOn) =>
    configs.length > 0 && !configs.some((config) => deploysAddOn(config, addOn));
  return parts.flatMap(({ file, replaces = [] }) =>
    replaces.filter(isNew).map((subject) => {
      const message = `Talos would begin to deploy ${subject}, which the release in ${file} replaces`;
      return refusal({ check: "duplicate-add-on", subject }, message, edit("Remove one of them."));
    }),
  );
}

/** Returns a refusal for each part that the run needs. A new cluster needs them all. */
export async function checkUnevaluated(
  api: ApiReader | undefined,
  stack: Pick<Apps, "releases" | "manifests" | "unevaluated">,
  apps: ObservedApps,
  sources: PlanSources,
): Promise<Finding[]> {
  if (stack.unevaluated.length === 0) return [];
  const work = {
    isNewCluster: isNewCluster(sources.observed),
    bootstrapsOn: planBootstrap(sources),
  };
  const needed = createsCluster(work) ? stack.unevaluated : await findNeededParts(api, stack, apps);
  const refusals = listByFile(needed).map(({ file, subject, cause }) =>
    refusal(
      { check: "unevaluated-app", subject },
      `this run has to install what ${file} declares, but cannot evaluate it: ${cause}`,
      edit(`Correct that error. If the cluster no longer needs that part, remove it from ${file}.`),
    ),
  );
  const clashing = stack.unevaluated.filter(({ replaces }) => replaces);
  const ofAddOns = clashing.length > 0 ? checkNewAddOns(clashing, sources) : [];
  return applyOverrides([...refusals, ...ofAddOns], overridesOf(sources));
}
