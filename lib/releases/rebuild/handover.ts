/** Checks that a GitOps controller can take over where the bootstrap ends. */
import { fieldAt, listAt } from "../../config/apps/documents.ts";
import type { KubernetesObject } from "../../config/apps/types.ts";
import { imagesOf } from "../../config/apps/workloads.ts";
import { deploysCoreDns } from "../../machine-config/addons.ts";
import type { Documents } from "../../machine-config/read.ts";
import { docLink } from "../../util/paths.ts";
import { type Finding, unlessUnread, warning } from "./finding.ts";
import { kindsDefinedBy, qualifiedKindOf } from "./kinds.ts";
import { objectsOf, type Source } from "./sources.ts";

/** The kinds that make Flux, Argo CD or Fleet apply a repository. */
const syncKinds =
  /^(kustomize\.toolkit\.fluxcd\.io\/\w+\/Kustomization|fluxcd\.controlplane\.io\/\w+\/FluxInstance|argoproj\.io\/\w+\/Application(Set)?|fleet\.cattle\.io\/\w+\/GitRepo)$/;

/** A controller's chart may leave its CRDs to another source. */
const controllerImages = /kustomize-controller|flux-operator|argocd/;

const startsSync = (object: KubernetesObject) =>
  syncKinds.test(qualifiedKindOf(object)) &&
  (object.kind !== "FluxInstance" || fieldAt(object, "spec.sync") !== undefined);

/** Leaves out the releases of which only the CRDs are created. */
const installedOf = (sources: readonly Source[]) =>
  sources.filter((source) => source.type !== "release" || source.release.lifecycle !== "crds");

/** Whether a chart that could not be rendered has a name that makes a warning pointless. */
const hasUnreadChart = (sources: readonly Source[], name: RegExp) =>
  sources.some(
    (source) =>
      source.type === "release" && source.state !== "known" && name.test(source.release.chart),
  );

/** Warns if there is no GitOps controller, and notes if it has nothing to sync. */
export function checkGitOps(all: readonly Source[]): Finding[] {
  const sources = installedOf(all);
  const objects = sources.flatMap(objectsOf);
  const guide = docLink("guides/add-an-app.md#gitops");
  const hasController =
    kindsDefinedBy(objects).some((kind) => syncKinds.test(kind)) ||
    controllerImages.test(objects.flatMap(imagesOf).join()) ||
    hasUnreadChart(sources, /flux(?!-instance|2-sync)|argo-?cd$/);
  if (!hasController) {
    const detail =
      `nothing installs Flux or Argo CD${unlessUnread(sources)}. A new cluster gets only ` +
      `this stack's apps: ${guide}`;
    return [warning("GitOps", detail)];
  }

  if (objects.some(startsSync) || hasUnreadChart(sources, /flux-instance|flux2-sync|argocd-apps/))
    return [];
  const detail =
    `the controller has nothing to sync${unlessUnread(sources)}. Add a Kustomization, ` +
    `FluxInstance or Application that points at your repository: ${guide}`;
  // Every stack from `phoebe init` begins like this.
  return [{ severity: "note", path: "GitOps", detail }];
}

/** Warns if no DNS server runs, without which a controller cannot reach its repository. */
export function checkDns(config: Documents, all: readonly Source[]): Finding[] {
  const sources = installedOf(all);
  const servesDns = (object: KubernetesObject) =>
    object.kind === "Service" &&
    listAt(object, "spec.ports").some((port) => fieldAt(port, "port") === 53);
  const hasDns =
    deploysCoreDns(config) ||
    sources.flatMap(objectsOf).some(servesDns) ||
    hasUnreadChart(sources, /coredns/);
  const detail =
    `nothing installs a DNS server${unlessUnread(sources)}, so pods cannot resolve names. Add ` +
    "a CoreDNS release, or enable Talos's in a patch";
  return hasDns ? [] : [warning("DNS", detail)];
}
