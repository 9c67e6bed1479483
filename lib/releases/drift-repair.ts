/**
 * Decides whether a run upgrades a release to put back what was edited or deleted by hand. Such an
 * edit may be an urgent fix, so that needs an override.
 */

import { type KubernetesObject, type Release, releaseKeyOf } from "../config/apps/types.ts";
import { overrideFor } from "../config/checks.ts";
import {
  type Allowed,
  aboutRelease,
  applyOverrides,
  blocker,
  type Finding,
} from "../rollout/model/finding.ts";
import type { Limits } from "../rollout/plan/limits.ts";
import { edit } from "../rollout/stop/remedy.ts";
import { commandLine } from "../util/command-line.ts";
import { abbreviate } from "../util/strings.ts";
import type { Drift, DriftedObject } from "./drift.ts";

/** What limits a run's repairs. */
export interface RepairScope extends Allowed {
  /** Whether a rollout is halted or was interrupted. An edit may then be what lets it finish. */
  readonly isUnfinished: boolean;
  /** The releases that this rollout has changed. An edit of their files is a fix or a revert. */
  readonly changed?: readonly string[];
  readonly confirmed: readonly Pick<Limits, "releases">[];
  /** Renders a release's files, or returns undefined if that fails. */
  readonly render?: (release: Release) => Promise<readonly KubernetesObject[] | undefined>;
}

/** What a run does about a release's drift. */
export interface Repair {
  /** The objects that the run's upgrade puts back. Absent if the drift is only shown. */
  readonly restores?: readonly DriftedObject[];
  readonly warnings: readonly string[];
}

/**
 * Plans the repair of a release's drift. An upgrade applies every object, so one object that must
 * not be put back keeps the others as they are.
 *
 * @param deployed - The deployed revision's number, and whether the run replaces it anyway.
 */
export function planRepair(
  release: Release,
  { objects, unread }: Drift,
  deployed: { readonly number: number; readonly isReplaced: boolean },
  scope: RepairScope,
): Repair {
  const ignored = objects.filter(({ upgrade }) => upgrade === "ignores");
  const applied = objects.filter(({ upgrade }) => upgrade !== "ignores");
  const warnings = [
    ...(unread.length > 0 ? [`cannot check ${abbreviate(unread)} for manual edits.`] : []),
    ...(ignored.length > 0
      ? [
          `${describeDrift(ignored)}. Helm does not put that back. Undo it, or put it into your values.`,
        ]
      : []),
  ];
  if (applied.length === 0) return { warnings };

  if (deployed.isReplaced) return { restores: applied, warnings };
  const rollBack = `helm rollback -n ${release.namespace} ${release.name} ${deployed.number}`;
  const obstacle =
    findLastingObstacle(applied, rollBack) ?? findDelay(release, unread, scope, rollBack);
  if (!obstacle) return { restores: applied, warnings };
  const keep = `To keep the change, make it in ${release.folder}/values.yaml.`;
  return { warnings: [...warnings, `${describeDrift(applied)}. ${obstacle} ${keep}`] };
}

/** Blocks the upgrade that would undo a manual edit. With its override, the result is a warning. */
export function guardManualEdit(release: Release, what: string, allowed: Allowed): Finding[] {
  const name = releaseKeyOf(release);
  const keep = edit(
    `To keep the change, put it into the files in ${release.folder}, or set paused: true in ` +
      "release.yaml there.",
  );
  const found = aboutRelease(name, blocker("manual-edit", what, keep));
  return applyOverrides([found], allowed, name);
}

/** Says why no run puts these objects back, and what the user can do. */
function findLastingObstacle(
  objects: readonly DriftedObject[],
  rollBack: string,
): string | undefined {
  const having = (wanted: DriftedObject["upgrade"]) =>
    abbreviate(objects.flatMap(({ object, upgrade }) => (upgrade === wanted ? object : [])));
  const leaves = `${commandLine("up")} leaves that alone, because`;
  if (having("fails"))
    return `${leaves} the API server rejects the chart's ${having("fails")}, so an upgrade would fail.`;
  if (having("risks-data"))
    return (
      `${leaves} ${having("risks-data")} may involve data. This puts the stored objects back, but ` +
      `no volume's data, and removes added replicas: ${rollBack}.`
    );
  if (objects.every(({ upgrade }) => upgrade === "restored-before"))
    return `${leaves} the last upgrade has already put it back. If no program is the cause, run: ${rollBack}.`;
  return undefined;
}

/** Says why only a later run puts a release's objects back. */
function findDelay(
  release: Release,
  unread: readonly string[],
  { isUnfinished, confirmed, allow }: RepairScope,
  rollBack: string,
): string | undefined {
  if (isUnfinished)
    return `It stays while the rollout is unfinished. If it keeps the rollout from finishing, run: ${rollBack}.`;
  if (unread.length > 0) return "It stays until all of the release's objects can be checked.";
  const name = releaseKeyOf(release);
  const isAllowed = allow.includes(overrideFor("manual-edit", name));
  if (isAllowed && confirmed.some(({ releases }) => !releases?.includes(name)))
    return "The preview did not show that, so only the next run puts it back.";
  return undefined;
}

/** Lists the objects, with the paths of their edited fields. */
export const describeDrift = (objects: readonly DriftedObject[]) =>
  abbreviate(
    objects.map(({ object, paths }) =>
      paths.length > 0
        ? `${object} was edited by hand (${abbreviate(paths)})`
        : `${object} was deleted`,
    ),
    "; ",
  );

/** Returns the description of the revision that replaces another. `findDrift` reads its marks. */
export function describeRevision(replaces: number, restores: readonly DriftedObject[] = []) {
  const marks = restores.flatMap((each) => each.marks);
  return `Replaces revision ${replaces}${marks.length > 0 ? ` (${marks.join(" ")})` : ""}`;
}
