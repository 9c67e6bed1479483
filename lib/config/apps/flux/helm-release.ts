/**
 * Reads a Flux HelmRelease as helm-controller would install it. A `release.yaml` points at the
 * HelmRelease's file, but Flux may patch that file and substitute variables in it. So the HelmRelease
 * is taken from what the cluster's Kustomizations build (`flux.tree`), and not from the file itself.
 *
 * @see https://fluxcd.io/flux/components/helm/helmreleases/
 */

import { ConfigError, ErrorCollector } from "../../../util/config-error.ts";
import { parseDuration } from "../../../util/duration.ts";
import { sha256 } from "../../../util/strings.ts";
import {
  fieldAt,
  fieldError,
  kindOf,
  locate,
  objectNameOf,
  readDocuments,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { type Release, releaseKeyOf } from "../types.ts";
import { readChart } from "./chart.ts";
import { type Applied, namespaceOf } from "./sync.ts";
import { chooseOne, type FluxContext } from "./tree.ts";
import { declareChartHint, readValues } from "./values.ts";

/** What phoebe's `<namespace>/<name>/release.yaml` says about the release. */
type Declared = Pick<Release, "namespace" | "name" | "lifecycle">;

/** The fields that decide what is installed, and under which name. */
const identityFields = ["chart", "chartRef", "releaseName", "targetNamespace", "storageNamespace"];

/** Returns the name that Flux gives the Helm release. */
export function releaseNameOf(document: SourceDocument): string {
  const target = stringAt(document.content, "spec.targetNamespace");
  const name =
    stringAt(document.content, "spec.releaseName") ??
    [target, objectNameOf(document)].filter(Boolean).join("-");
  // Helm allows 53 characters. Flux shortens a longer name with a hash.
  if (name.length <= 53) return name;
  return `${name.slice(0, 40)}-${sha256(name).slice(0, 12)}`;
}

/** Returns the namespace into which Flux installs the release, unless no file names one. */
export const releaseNamespaceOf = (document: SourceDocument) =>
  stringAt(document.content, "spec.targetNamespace") ?? namespaceOf(document);

/**
 * Returns the chart, values and install options of the HelmRelease at an absolute path.
 *
 * @throws {UserError} With the file and line of everything that cannot be evaluated.
 */
export function readHelmRelease(flux: FluxContext, path: string, declared: Declared) {
  const object = findHelmRelease(flux, path, declared);
  const document = flux.tree.resolve(object, flux);
  if (readField(flux, document, "spec.kubeConfig"))
    throw fieldError(document, "spec.kubeConfig", `targets another cluster. Remove ${flux.file}`);
  for (const key of identityFields) assertResolved(flux, fieldAt(document.content, `spec.${key}`));

  const namespace = namespaceOf(document) ?? declared.namespace;
  const context = { ...flux, object, document, namespace, crdsOnly: declared.lifecycle === "crds" };
  const errors = new ErrorCollector();
  const chart = errors.collect(() => readChart(context));
  const values = errors.collect(() => readValues(context));
  const install = errors.collect(() => readInstallOptions(flux, document));
  errors.throwIfAny();
  if (!chart || !values) throw new Error("an unreadable HelmRelease was not reported");

  if (fieldAt(document.content, "spec.postRenderers"))
    flux.warn(locate(document, "postRenderers:"), "the first install does not run postRenderers");
  const storageNamespace =
    stringAt(document.content, "spec.storageNamespace") ?? namespaceOf(document);
  return { ...chart, values, storageNamespace, ...install };
}

/** @throws {UserError} If a value depends on a Flux variable that phoebe cannot read. */
const assertResolved = ({ tree, file }: FluxContext, value: unknown) =>
  tree.substitution.assertKnown(file, value);

/** Returns a field that phoebe needs. Other fields may keep their unknown variables. */
function readField(flux: FluxContext, document: SourceDocument, field: string): unknown {
  const value = fieldAt(document.content, field);
  assertResolved(flux, value);
  return value;
}

/**
 * Finds the HelmRelease that matches the `<namespace>/<name>` folder of its `release.yaml`. With any
 * other name, Flux would install a second release instead of adopting phoebe's.
 */
function findHelmRelease(flux: FluxContext, path: string, declared: Declared): Applied {
  const { tree, file } = flux;
  // This reports the file's syntax errors with their lines, unlike kustomize.
  const written = readDocuments(tree.repository.projectRoot, path);
  const wanted = releaseKeyOf(declared);
  const keyOf = (object: Applied) => {
    const document = tree.resolve(object, { ...flux, warn: () => {} });
    return `${releaseNamespaceOf(document) ?? declared.namespace}/${releaseNameOf(document)}`;
  };

  const matching = tree.builtFrom([path], "HelmRelease", (object) => keyOf(object) === wanted);
  const others = matching.found.length > 0 ? [] : listBuiltFrom(flux, path);
  // If the file has a single HelmRelease under another name, the user has misnamed the folder.
  if (others[0] && others.length === 1) {
    const key = keyOf(others[0]);
    assertResolved(flux, key);
    const detail = `Flux calls this release ${key}. Move ${file} to ${key}/release.yaml`;
    throw fieldError(others[0].document, "metadata.name", detail);
  }
  const found = chooseOne(`HelmRelease of ${file}`, matching);
  if (found) return found;

  const isUnused = others.length === 0 && written.some((each) => kindOf(each) === "HelmRelease");
  const detail = isUnused
    ? `no Flux Kustomization of this cluster applies that file. List it in one, ${declareChartHint}`
    : `that file has no HelmRelease for the release ${wanted}`;
  throw new ConfigError(file, [{ path: "helmRelease", detail }]);
}

/** Lists the HelmReleases that Flux builds from a file, whatever their names. */
const listBuiltFrom = ({ tree }: FluxContext, path: string) =>
  tree.builtFrom([path], "HelmRelease", ({ document }) => document.path === path).found;

/** The timeout is in seconds. */
function readInstallOptions(
  flux: FluxContext,
  document: SourceDocument,
): Pick<Release, "timeout" | "options"> {
  const read = (field: string) => readField(flux, document, field);
  const install = (key: string) => read(`spec.install.${key}`);
  const options = {
    skipCrds: install("crds") === "Skip" || install("skipCRDs") === true,
    skipHooks: install("disableHooks") === true,
    skipWait: install("disableWait") === true,
    skipSchemaValidation: install("disableSchemaValidation") === true,
  };
  const timeout = parseDuration(String(install("timeout") ?? read("spec.timeout") ?? ""));
  return { options, timeout: timeout || undefined };
}
