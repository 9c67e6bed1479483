/**
 * The checks of a Kubernetes upgrade that ask the API servers. They only apply before the first
 * node has the new version, so that they never keep an upgrade from being finished or reverted.
 */

import { inlineObjectsIn } from "../../config/apps/rendered.ts";
import { identityOf } from "../../config/apps/types.ts";
import { versionIn } from "../../machine-config/kubernetes-versions.ts";
import { abbreviate } from "../../util/strings.ts";
import { isOlder, minorOf, truncateToMinor } from "../../util/versions.ts";
import { type Declared, isControlPlane, refOf } from "../model/declared.ts";
import { applyOverrides, type Finding, refusal, refusalIf, warning } from "../model/finding.ts";
import type { MinorUpgrade } from "../model/minor-upgrade.ts";
import type { ManifestProblem } from "../observe/manifest-dry-run.ts";
import type { Observed } from "../observe/observe.ts";
import type { RemovedApi } from "../observe/removed-apis.ts";
import { type RunningNode, runningNodes } from "../observe/running.ts";
import { edit, repair } from "../stop/remedy.ts";
import { checkRemovedApiUse } from "../validation/removed-apis.ts";

/** What the API servers have said about an upgrade that has not begun. */
export interface UpgradeFacts {
  /** Absent for a patch version, and if a request has failed. The `preflight` step then asks. */
  readonly removedApis?: readonly RemovedApi[];
  readonly manifestProblems: readonly ManifestProblem[];
}

/** The parts of a plan's sources, and of its changes, that these checks use. */
interface Sources {
  readonly declared: Declared;
  readonly observed: Observed;
  readonly allowedForRun: readonly string[];
  readonly workFacts?: { readonly upgrade?: UpgradeFacts };
}
type Changes = { readonly kubernetesUpgrade: { readonly to: string } | undefined };

/** An upgrade that no control plane node has yet. */
interface UpgradeToCheck {
  readonly to: string;
  /** The node whose manifests are tried. */
  readonly member: RunningNode;
  readonly minorUpgrade?: MinorUpgrade;
}

/** Returns the run's upgrade, unless it has begun or goes back. */
export function upgradeToCheck(
  { declared, observed }: Sources,
  { kubernetesUpgrade }: Changes,
): UpgradeToCheck | undefined {
  const members = runningNodes(declared, observed).filter(({ node }) => isControlPlane(node));
  const [member] = members;
  if (!kubernetesUpgrade || !member) return undefined;
  const { to } = kubernetesUpgrade;
  const versions = members.flatMap(
    ({ observedNode }) => versionIn(observedNode.active, "kube-apiserver") ?? [],
  );
  if (!versions.every((version) => isOlder(version, to))) return undefined;
  if (versions.some((version) => minorOf(version) === minorOf(to))) return { to, member };

  const names = [...declared.apps, ...inlineObjectsIn(member.node.machineConfig).map(identityOf)];
  const minorUpgrade = {
    minor: truncateToMinor(to).slice(1),
    members: members.map(({ node }) => refOf(node)),
    declaredKinds: [...new Set(names.map((name) => name.replace(/\/.*/s, "")))],
  };
  return { to, member, minorUpgrade };
}

/** Returns the refusals and warnings that follow from `WorkFacts.upgrade`. */
export function checkUpgrade(sources: Sources, changes: Changes): Finding[] {
  const facts = sources.workFacts?.upgrade;
  if (!facts) return [];
  const { removedApis = [], manifestProblems } = facts;
  const minorUpgrade = upgradeToCheck(sources, changes)?.minorUpgrade;
  const untried = manifestProblems.filter(({ type }) => type === "unknown");
  const findings = [
    ...(minorUpgrade ? checkRemovedApiUse(minorUpgrade, removedApis) : []),
    ...manifestProblems.flatMap((problem) => judgeManifest(problem) ?? []),
    ...(untried.length > 0 ? [warnOfUntried(untried)] : []),
  ];
  const { declared, allowedForRun } = sources;
  const allow = [...declared.cluster.allow, ...allowedForRun];
  return applyOverrides(findings, { allow, allowedForRun });
}

function judgeManifest(problem: ManifestProblem): Finding | undefined {
  const { name, reason } = problem;
  switch (problem.type) {
    case "unknown":
      return undefined;
    case "removed":
      return refusal(
        "removed-api",
        `${name} is in Talos's manifests, and ${reason}`,
        edit("Correct the manifest in the patch that adds it."),
      );
    case "rejected":
      return refusalIf(
        { check: "rejected-manifest", subject: name },
        !problem.isEdited,
        `the upgrade applies Talos's manifests again, and Kubernetes rejects ${name}` +
          `${problem.isEdited ? " as it is before this edit" : ""}: ${reason}`,
        repair("Change the object in the cluster, or the policy that rejects it."),
        edit(
          "Correct the object's manifest in your patches, or switch that manifest off. For " +
            "kube-proxy, do that in a run without the upgrade.",
        ),
      );
  }
}

/** A manifest that fails later costs only another run, so a failed dry run refuses nothing. */
const warnOfUntried = (untried: readonly ManifestProblem[]) =>
  warning(
    "the upgrade applies Talos's manifests again, and the dry run has failed for " +
      `${abbreviate(untried.map(({ name }) => name))}: ${untried[0]?.reason}`,
  );
