/** Keeps Pulumi from writing a managed release that Flux has taken over. */

import {
  decodeRevision,
  isDeployed,
  isPending,
  isPhoebeRevision,
  type Revision,
} from "../../clients/helm/revisions.ts";
import { type Release, releaseKeyOf } from "../../config/apps/types.ts";
import { aboutRelease, blocker, type Finding, refusal } from "../../rollout/model/finding.ts";
import { edit } from "../../rollout/stop/remedy.ts";
import { commandLine } from "../../util/command-line.ts";
import { docLink } from "../../util/paths.ts";
import { isOlder } from "../../util/versions.ts";
import type { History } from "../history.ts";
import { isAsDeclared } from "../values.ts";
import { isSuspended } from "./owner.ts";

const declares = (release: Release, revision: Revision | undefined) =>
  revision !== undefined && isAsDeclared(decodeRevision(revision), release);

/**
 * Whether a managed release has to stay as it runs. While its HelmRelease is at work, Flux would
 * undo an upgrade. Once that is suspended or deleted, the user can take the release back.
 */
export function isTakenOver(release: Release, history: History): boolean {
  const { revisions, own, helmRelease, isOfFlux } = history;
  if (isOfFlux && helmRelease && !isSuspended(helmRelease)) return true;
  const deployed = revisions.find(isDeployed);
  // Helm would plan from an outdated record, which is only harmless if the files declare what runs.
  if (revisions[0] !== own[0]) return !declares(release, deployed);
  const running = isOfFlux && deployed && decodeRevision(deployed).chart.metadata.version;
  return !!running && isOlder(release.version, running);
}

/** Says that a release is taken over. That stops its installation, and holds back an edit. */
export function reportTakeover(
  release: Release,
  { revisions, own, helmRelease }: History,
): { warnings: string[]; refusals: Finding[] } {
  const deployed = revisions.find(isDeployed);
  const { namespace, name } = helmRelease?.metadata ?? {};
  const fact =
    `${helmRelease ? `Flux's HelmRelease ${namespace}/${name}` : "Flux"} has taken it over` +
    (deployed
      ? `, and has deployed version ${decodeRevision(deployed).chart.metadata.version}`
      : "");
  const advice =
    `To leave it to Flux, set lifecycle: bootstrap in ${release.folder}/release.yaml. To take it ` +
    `back, see ${docLink("guides/add-an-app.md#hand-a-release-over-to-flux")}.`;

  const applied = own.find((each) => isPhoebeRevision(each.metadata) && !isPending(each));
  const isEdited = applied && !declares(release, applied) && !declares(release, deployed);
  if (own.length > 0 && !isEdited)
    return { warnings: [`${fact}. ${commandLine("up")} leaves it alone. ${advice}`], refusals: [] };
  // Pulumi can be told to skip an upgrade, but not an installation.
  const finding = (own.length > 0 ? blocker : refusal)("helm-storage", fact, edit(advice));
  return { warnings: [], refusals: [aboutRelease(releaseKeyOf(release), finding)] };
}
