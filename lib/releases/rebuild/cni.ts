/**
 * Checks that a new cluster gets exactly one CNI. A plugin that provides the pod network looks like
 * one that only extends it, so a candidate is certain only if it is declared or well known.
 */

import { cniImage } from "../../config/apps/cni.ts";
import { fieldAt } from "../../config/apps/documents.ts";
import { identityOf } from "../../config/apps/types.ts";
import { imagesOf, mayBeCni, podSpecOf } from "../../config/apps/workloads.ts";
import { deploysCni } from "../../machine-config/addons.ts";
import { type Documents, readAll, readSetting } from "../../machine-config/read.ts";
import { docLink } from "../../util/paths.ts";
import { type Finding, warning } from "./finding.ts";
import { objectsOf, type Source } from "./sources.ts";

interface Candidate {
  /** Undefined for the CNI that the machine config selects. */
  readonly source?: Source;
  /** Identifies its DaemonSets, if they are known. */
  readonly daemonSets: readonly string[];
  readonly isCertain: boolean;
}

const path = "CNI";
const nameOf = ({ source }: Candidate) => source?.name ?? "the machine config's CNI";
const isDeclaredCni = (source?: Source) => source?.type === "release" && source.release.cni;

/** Returns the findings about the CNI. */
export function checkCni(config: Documents, sources: readonly Source[]): Finding[] {
  const candidates = findCandidates(config, sources);
  const certain = candidates.filter(({ isCertain }) => isCertain);
  if (certain.length > 1) {
    const detail = `${certain.map(nameOf).join(" and ")} each install a CNI. Remove all but one`;
    return [{ severity: "error", check: "rebuild-cni", path, detail }];
  }

  const [cni] = [...certain, ...candidates];
  if (!cni) return [describeAbsence(sources)];
  const rivals = candidates
    .filter((other) => other !== cni)
    .map((other) =>
      warning(
        nameOf(other),
        `also installs a CNI plugin. Check that it extends ${nameOf(cni)}, and does not replace it`,
      ),
    );
  return [...describeDoubt(cni), ...rivals];
}

function findCandidates(config: Documents, sources: readonly Source[]): Candidate[] {
  const isEmptyCustomCni =
    readSetting(config, "cniName") === "custom" && readAll(config, "cniUrls").length === 0;
  const candidates: Candidate[] =
    deploysCni(config) && !isEmptyCustomCni ? [{ daemonSets: [], isCertain: true }] : [];

  // The declared CNI goes first, so that it is the one that remains of two copies.
  for (const source of sources.toSorted((a, b) => +isDeclaredCni(b) - +isDeclaredCni(a))) {
    const objects = objectsOf(source).filter(mayBeCni);
    const daemonSets = objects.map(identityOf);
    // A release can take over the DaemonSet that Talos created from an inline manifest.
    const seen = candidates.flatMap((each) => each.daemonSets);
    const isNew = daemonSets.some((id) => !seen.includes(id));
    const isCertain = isDeclaredCni(source) || cniImage.test(objects.flatMap(imagesOf).join());
    if (isNew || isDeclaredCni(source)) candidates.push({ source, daemonSets, isCertain });
  }
  return candidates;
}

/** Whether a source runs a pod that starts without a CNI, as a CNI's operator or installer does. */
const mayInstallCni = (source: Source) =>
  objectsOf(source).some(
    (object) => object.kind !== "DaemonSet" && fieldAt(podSpecOf(object), "hostNetwork") === true,
  );

function describeDoubt({ source, daemonSets, isCertain }: Candidate): Finding[] {
  if (source?.type !== "release") {
    const detail = "installs the only CNI plugin. Check that it provides the pod network";
    return source && !isCertain ? [warning(source.name, detail)] : [];
  }
  if (!source.release.cni) {
    const detail = "seems to install the CNI. Set cni: true, so that other releases wait for it";
    return [warning(source.name, detail)];
  }
  if (source.state !== "known" || daemonSets.length > 0 || mayInstallCni(source)) return [];
  const detail = "has cni: true, but renders no CNI's DaemonSet or operator. Check its values";
  return [warning(source.name, detail)];
}

function describeAbsence(sources: readonly Source[]): Finding {
  const remedy =
    "Add a release with cni: true, or enable Talos's Flannel: " +
    docLink("guides/add-an-app.md#the-cni");
  const possible = sources.filter((source) => source.state !== "known" || mayInstallCni(source));
  if (possible.length > 0) {
    const names = [...new Set(possible.map(({ name }) => name))];
    const where = names.length > 2 ? "another release or manifest" : names.join(" or ");
    const detail = `none is declared, so no node becomes Ready unless ${where} installs one`;
    return warning(path, `${detail}. ${remedy}`);
  }

  const detail = `nothing installs one, so no node becomes Ready. ${remedy}`;
  const runsPods = sources.flatMap(objectsOf).some(podSpecOf);
  const hasRelease = sources.some(
    (source) => source.type === "release" && source.release.lifecycle !== "crds",
  );
  return runsPods || hasRelease
    ? { severity: "error", check: "rebuild-cni", path, detail }
    : warning(path, detail);
}
