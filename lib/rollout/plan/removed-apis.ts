/**
 * Warns of clients that use an API version which a Kubernetes upgrade removes. It never refuses the
 * upgrade, because a tenant can write the evidence, and a client may have been updated since.
 */

import { removedApisBetween } from "../../config/machines/removed-settings.ts";
import { truncate } from "../../util/redact.ts";
import { abbreviate } from "../../util/strings.ts";
import type { PlannedKubernetesUpgrade } from "../model/plan.ts";
import { maxObjectsPerKind, type RemovedApiUse } from "../observe/removed-apis.ts";

/** Lists the APIs that the API servers lose in an upgrade. */
export const apisRemovedBy = (upgrade: PlannedKubernetesUpgrade | undefined) =>
  upgrade && !upgrade.onlyKubeProxy ? removedApisBetween(upgrade.from, upgrade.to) : [];

/**
 * Returns a warning for each removed API that is in use, and one for each reason why some APIs
 * could not be checked.
 *
 * @param uses - Undefined if no API server was ready.
 */
export function findRemovedApiWarnings(
  upgrade: PlannedKubernetesUpgrade | undefined,
  uses: readonly RemovedApiUse[] | undefined,
): string[] {
  if (!upgrade || apisRemovedBy(upgrade).length === 0) return [];
  const unchecked = `phoebe could not check who uses the APIs that Kubernetes ${upgrade.to} removes`;
  if (!uses) return [`${unchecked}, because no API server answered`];

  const failed = uses.filter((use) => "error" in use);
  const kinds = abbreviate(failed.map(({ kind }) => kind));
  return [
    ...uses.flatMap(describeUse),
    ...(failed[0] ? [`${unchecked}, for ${kinds}: ${failed[0].error}`] : []),
  ];
}

function describeUse(use: RemovedApiUse): string[] {
  if ("error" in use) return [];
  const { apiVersion, kind, minor, successor, writes, isPartial } = use;
  const removal = `Kubernetes ${minor} removes ${kind} of ${apiVersion}`;
  const clients = [...Map.groupBy(writes, ({ manager }) => asWord(manager))].map(
    ([manager, [first]]) => `${manager} (${asWord(first?.object)})`,
  );
  const remedy = successor ? `Update them to use ${successor}` : "It has no replacement";
  return [
    ...(clients.length > 0
      ? [`${removal}. These clients have written it: ${abbreviate(clients)}. ${remedy}`]
      : []),
    ...(isPartial
      ? [`${removal}. Only the first ${maxObjectsPerKind} objects were checked for its clients`]
      : []),
  ];
}

/** Reduces a tenant's text to one short word, so that it cannot pass for a sentence of phoebe's. */
const asWord = (text = "") => truncate(text.replace(/[^\w./:-]+/g, "_"), 100) || "unnamed";
