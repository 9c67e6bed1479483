/** Asks the API servers for what plan/upgrade-checks.ts judges. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { overridesIn, type ReadContext } from "../model/context.ts";
import { applyOverrides, blockedStopOf, prevents } from "../model/finding.ts";
import type { MinorUpgrade } from "../model/minor-upgrade.ts";
import { orUnknown } from "../model/wait.ts";
import { withApi } from "../observe/kubernetes.ts";
import { tryManifests } from "../observe/manifest-dry-run.ts";
import { readRemovedApis } from "../observe/removed-apis.ts";
import type { Changes } from "../plan/changes.ts";
import type { PlanSources } from "../plan/sources.ts";
import { type UpgradeFacts, upgradeToCheck } from "../plan/upgrade-checks.ts";
import { StopError } from "../stop/error.ts";
import { checkRemovedApiUse } from "../validation/removed-apis.ts";

/** Reads the facts for a plan. Undefined unless the run begins a Kubernetes upgrade. */
export async function readUpgradeFacts(
  context: ReadContext,
  api: KubernetesClient,
  sources: PlanSources,
  changes: Changes,
): Promise<UpgradeFacts | undefined> {
  const upgrade = upgradeToCheck(sources, changes);
  if (!upgrade) return undefined;
  const { to, member, minorUpgrade } = upgrade;
  const [removedApis, manifestProblems] = await Promise.all([
    minorUpgrade && orUnknown(readRemovedApis(context, api, minorUpgrade)),
    tryManifests(context, api, member, to),
  ]);
  return { removedApis, manifestProblems };
}

/**
 * Makes up for the check of removed APIs, if the plan got no answer. A minor version cannot be
 * rolled back, so this waits for one.
 *
 * @throws {StopError} If a removed API is in use, or an API server does not answer.
 */
export async function assertRemovedApisUnused(
  context: ReadContext,
  upgrade: MinorUpgrade,
): Promise<void> {
  const apis = await withApi(context, (api) => readRemovedApis(context, api, upgrade));
  const allowed = overridesIn(context);
  const refusals = applyOverrides(checkRemovedApiUse(upgrade, apis), allowed).filter(prevents);
  if (refusals.length > 0) throw new StopError({ ...blockedStopOf(refusals), code: "preflight" });
}
