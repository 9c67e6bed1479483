/**
 * Refuses to combine Talos 1.15, which has Linux 7.3, with a Cilium that exits at its start on Linux
 * 7.2 and newer. Such a node has no pod network.
 *
 * @see https://github.com/cilium/cilium/issues/48016
 */

import { documentsIn } from "../../machine-config/parse.ts";
import { readAll } from "../../machine-config/read.ts";
import { isOlder, minorOf } from "../../util/versions.ts";
import { isControlPlane, type NodeSpec } from "../model/declared.ts";
import { applyOverrides, type Finding, refusal } from "../model/finding.ts";
import { type Action, impactOf, type ReleaseOrder } from "../model/plan.ts";
import { isNewCluster, nodeObjectOf } from "../observe/observe.ts";
import { runningNodes } from "../observe/running.ts";
import { edit, type Remedy } from "../stop/remedy.ts";
import { overridesOf, type PlanSources } from "./sources.ts";

/** The first release with the fix in each minor version of Cilium, oldest first. */
const fixedVersions = ["1.18.14", "1.19.8", "1.20.2"];

const firstAffectedTalos = "v1.15";

const hasNewKernel = (talosVersion: string) => minorOf(talosVersion) >= minorOf(firstAffectedTalos);

/** Checks the Cilium that would run on the new kernel, whichever of the two this run brings. */
export function checkCilium(
  sources: PlanSources,
  actions: readonly Action[],
  order: ReleaseOrder,
): Finding[] {
  const getsNewKernel = (action: Action) =>
    action.type === "upgrade" ? !hasNewKernel(action.from) : impactOf(action) === "install";
  const booting = sources.declared.nodes.filter(
    ({ hostname, talosVersion }) =>
      hasNewKernel(talosVersion) &&
      actions.some((action) => action.hostname === hostname && getsNewKernel(action)),
  );
  const isKernelInUse = runningNodes(sources.declared, sources.observed).some(({ observedNode }) =>
    hasNewKernel(observedNode.talosVersion),
  );
  const declared = listDeclaredTags(sources, booting.length > 0, isKernelInUse);
  const findings = [
    ...refuseOutdated(declared, (fixed) => edit(`Declare Cilium ${fixed} or a later patch.`)),
    ...refuseOutdated(listRunningTags(sources, booting, order), (fixed) =>
      edit(
        `First upgrade Cilium to ${fixed} or a later patch, and let it replace its pods. ` +
          "Change Talos in a later run.",
      ),
    ),
    ...(booting.length > 0 && !isKernelInUse ? refuseUnread(sources) : []),
  ];
  return applyOverrides(findings.slice(0, 1), overridesOf(sources));
}

function refuseOutdated(tags: readonly string[], advise: (fixed: string) => Remedy): Finding[] {
  return tags.flatMap(asOutdated).map(({ version, fixed }) => {
    const message =
      `Cilium ${version} does not start on the kernel of Talos ${firstAffectedTalos} or newer, ` +
      "so a node with that Talos would have no pod network";
    return refusal("cilium-kernel", message, advise(fixed));
  });
}

/** Refuses the cluster's first boot of the new kernel if its CNI could not be read. */
function refuseUnread({ observed, workFacts }: PlanSources): Finding[] {
  if (observed.api.state !== "ready" || !workFacts || workFacts.cni) return [];
  const message =
    "the CNI's DaemonSets could not be read, so it is unknown whether the cluster has a Cilium " +
    `that does not start on the kernel of Talos ${firstAffectedTalos}`;
  return [refusal("cilium-kernel", message, { action: "run-again" })];
}

/**
 * Lists the tags of Cilium in the stack's files that would meet the new kernel. Once Flux owns
 * Cilium, or Talos has created its manifest, those files no longer say what runs.
 */
function listDeclaredTags(sources: PlanSources, bootsKernel: boolean, isKernelInUse: boolean) {
  const { declared, observed, workFacts, editedReleases = [] } = sources;
  const { cilium, nodes, releases } = declared;
  const lacksCni = isNewCluster(observed) || workFacts?.cni?.images.length === 0;
  const isEdited = releases.some(({ name, isCni }) => isCni && editedReleases.includes(name));
  const meetsKernel = bootsKernel || (isKernelInUse && isEdited);
  const manifests = (bootsKernel && lacksCni ? nodes.filter(isControlPlane) : []).flatMap((node) =>
    readAll(documentsIn(node.machineConfig), "inlineManifests").map(String),
  );
  return [
    ...(cilium && meetsKernel && (cilium.isManaged || lacksCni) ? [cilium.version] : []),
    ...manifests.flatMap((text) => tagsIn(text.match(/(?<=\bimage"?: *["']?)[^\s"']+/g) ?? [])),
  ];
}

/**
 * Lists the tags of Cilium that these nodes would start after their boot: that of the DaemonSet, and
 * that of each node's pod, which outlasts a reboot. Releases usually follow the nodes, so the
 * running Cilium counts even if this run upgrades it.
 */
function listRunningTags(sources: PlanSources, booting: readonly NodeSpec[], order: ReleaseOrder) {
  const { declared, observed, workFacts } = sources;
  const goesFirst = order === "before nodes" || order === "CNI before nodes";
  if (!workFacts?.cni || booting.length === 0 || (declared.cilium?.isManaged && goesFirst))
    return [];
  const { images, podImages } = workFacts.cni;
  const names = booting.map((node) => nodeObjectOf(observed, node)?.metadata.name);
  const ofPods = podImages.filter(({ nodeName }) => nodeName && names.includes(nodeName));
  return tagsIn([...images, ...ofPods.map(({ image }) => image)]);
}

/** Returns the tags of the images of Cilium's agent. Some mirrors join a path with hyphens. */
const tagsIn = (images: readonly string[]) =>
  images.flatMap((image) => /(?:^|[/-])cilium:([^@/]+)(?:@|$)/.exec(image)?.[1] ?? []);

/**
 * Returns a tag's version and the nearest release with the fix, if that version lacks the fix. Any
 * tag but that of a release or a prerelease, such as that of a custom build, may have the fix.
 */
function asOutdated(tag: string): { version: string; fixed: string }[] {
  const version = /^v?(\d+\.\d+\.\d+(-(pre|rc)\.\d+)?)$/.exec(tag)?.[1];
  if (!version) return [];
  const fixed = fixedVersions.find((each) => minorOf(each) >= minorOf(version));
  return fixed && isOlder(version, fixed) ? [{ version, fixed }] : [];
}
