/**
 * Reads a Flux HelmRelease as helm-controller would install it.
 *
 * @see https://fluxcd.io/flux/components/helm/helmreleases/
 */

import { ConfigError, ErrorCollector } from "../../../util/config-error.ts";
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
import type { Release } from "../types.ts";
import { readChart } from "./chart.ts";
import { assertKnownPaths, assertUnpatched } from "./checks.ts";
import { readInstallOptions } from "./install-options.ts";
import type { Repository } from "./repository.ts";
import { readValues } from "./values.ts";
import { type FluxContext, Substitution } from "./variables.ts";

/** What phoebe's `<namespace>/<name>/release.yaml` says about the release. */
type Declared = Pick<Release, "namespace" | "name" | "lifecycle">;

/** The fields that decide what is installed, and under which name. */
const identityFields = ["chart", "chartRef", "releaseName", "targetNamespace", "storageNamespace"];
const valuesFields = ["values", "valuesFrom"];
const inSpec = (key: string) => `spec.${key}`;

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

/** Returns the namespaces into which Flux installs the release. Empty if no file names one. */
export function releaseNamespacesOf(repository: Repository, document: SourceDocument): string[] {
  const target = stringAt(document.content, "spec.targetNamespace");
  return target ? [target] : repository.namespacesOf(document);
}

/**
 * Returns the chart, values and install options of the HelmRelease at an absolute path.
 *
 * @throws {UserError} With the file and line of everything that cannot be evaluated.
 */
export function readHelmRelease(flux: FluxContext, path: string, declared: Declared) {
  const { repository } = flux;
  const unsubstituted = selectDocument(flux, path, declared.name);
  assertKnownPaths(repository, unsubstituted);
  const substitution = new Substitution(flux, unsubstituted);
  const document = { ...unsubstituted, content: substitution.inValue(unsubstituted.content) };
  const fields = (keys: string[]) => keys.map((key) => fieldAt(document.content, inSpec(key)));
  substitution.assertResolved([objectNameOf(document), fields(identityFields)]);
  assertSameRelease(flux, document, declared);

  const namespaces = repository.namespacesOf(document);
  const namespace = namespaces.includes(declared.namespace)
    ? declared.namespace
    : (namespaces[0] ?? declared.namespace);
  const crdsOnly = declared.lifecycle === "crds";
  const context = { ...flux, document, namespace, crdsOnly };

  const errors = new ErrorCollector();
  const chart = errors.collect(() => readChart(context));
  const values = errors.collect(() => readValues(context));
  if (!crdsOnly) errors.collect(() => substitution.assertResolved(fields(valuesFields)));
  const specFields = [...identityFields, ...valuesFields, "kubeConfig"].map(inSpec);
  const unpatchableFields = ["metadata.name", "metadata.namespace", ...specFields];
  errors.collect(() => assertUnpatched(repository, unsubstituted, unpatchableFields));
  errors.throwIfAny();
  if (!chart || !values) throw new Error("an unreadable HelmRelease was not reported");

  if (fieldAt(document.content, "spec.postRenderers"))
    flux.warn(locate(document, "postRenderers:"), "the first install does not run postRenderers");
  const storageNamespace = stringAt(document.content, "spec.storageNamespace") ?? namespace;
  const install = readInstallOptions(repository, unsubstituted, substitution);
  return { ...chart, values, storageNamespace, ...install };
}

function selectDocument({ repository, file }: FluxContext, path: string, name: string) {
  const all = readDocuments(repository.projectRoot, path).filter(
    (each) => kindOf(each) === "HelmRelease",
  );
  const document = all.length === 1 ? all[0] : all.find((each) => releaseNameOf(each) === name);
  if (document) return document;
  const detail = `that file has no HelmRelease for the release ${name}`;
  throw new ConfigError(file, [{ path: "helmRelease", detail }]);
}

/**
 * Checks that the HelmRelease matches the `<namespace>/<name>` folder of its `release.yaml`.
 * Otherwise Flux would install a second release instead of adopting phoebe's.
 */
function assertSameRelease(flux: FluxContext, document: SourceDocument, declared: Declared): void {
  if (fieldAt(document.content, "spec.kubeConfig"))
    throw fieldError(document, "spec.kubeConfig", `targets another cluster. Remove ${flux.file}`);

  const name = releaseNameOf(document);
  const namespaces = releaseNamespacesOf(flux.repository, document);
  const isInNamespace = namespaces.length === 0 || namespaces.includes(declared.namespace);
  if (name === declared.name && isInNamespace) return;

  const key = `${isInNamespace ? declared.namespace : namespaces[0]}/${name}`;
  const detail = `Flux calls this release ${key}. Move ${flux.file} to ${key}/release.yaml`;
  throw fieldError(document, "metadata.name", detail);
}
