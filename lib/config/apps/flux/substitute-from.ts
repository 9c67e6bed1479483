/** Reads the ConfigMaps and Secrets that a Flux Kustomization names in `substituteFrom`. */
import {
  fieldAt,
  kindOf,
  locate,
  mappingAt,
  objectNameOf,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import type { Kustomization } from "./instance.ts";
import { type ConfigMap, findConfigMaps } from "./lookup.ts";
import { findPathChange } from "./patched-paths.ts";
import { findChange } from "./patches.ts";
import { nearestTo, type Repository } from "./repository.ts";

/** The value of a variable, or why it cannot be known. Undefined if it is not set. */
export type Lookup = string | { readonly unknown: string } | undefined;

/** What one `substituteFrom` entry says about a variable. */
export interface VariableSource {
  readonly reference: unknown;
  readonly value: Lookup;
  /** Whether the object in the cluster may have keys that the repository does not show. */
  readonly isExternal: boolean;
}

/** One `substituteFrom` entry. */
interface Entry {
  readonly kustomization: Kustomization;
  /** Where the entry is written: the Kustomization, or a patch of it. */
  readonly owner: SourceDocument;
  readonly reference: unknown;
}

/** Returns the value that all candidates share. If they differ, the variable is unknown. */
export function commonValueOf(values: readonly Lookup[]): Lookup {
  const distinct = new Set(values.map((value) => JSON.stringify(value)));
  return distinct.size > 1
    ? {
        unknown:
          "has different values in the repository; if that is by cluster, set cluster in flux.yaml",
      }
    : values[0];
}

/**
 * Returns a variable's value from the last source that sets it. The value is unknown if that source
 * or a later one may have other keys in the cluster than in the repository.
 */
export function lastValueIn(sources: readonly VariableSource[]): Lookup {
  const index = sources.findLastIndex(({ value }) => value !== undefined);
  const value = sources[index]?.value;
  const external = sources.slice(index).find(({ isExternal }) => isExternal);
  if (typeof value !== "string" || !external) return value;
  const [kind, name] = ["kind", "name"].map((key) => stringAt(external.reference, key));
  return {
    unknown: `may be overridden by the ${kind} ${name}, whose keys are not in the repository`,
  };
}

/** Reads a variable from the object that an entry names, in the Kustomization's own namespace. */
export function readSource(repository: Repository, entry: Entry, variable: string): VariableSource {
  const { kustomization, reference } = entry;
  const namespaces = knownNamespacesOf(repository, kustomization) ?? [undefined];
  const values = namespaces.map((each) => readVariable(repository, entry, each, variable));
  const isExternal =
    values.some(({ length }) => length === 0) || isExternalSecretTarget(repository, reference);
  return { reference, value: commonValueOf(values.flat()), isExternal };
}

/** Returns an object's namespaces, unless they are missing, patched or set by a variable. */
function knownNamespacesOf(repository: Repository, object: Kustomization): string[] | undefined {
  // A Kustomization that a FluxInstance generates is not in any file that kustomize builds.
  if (object.generator) return [String(fieldAt(object.content, "metadata.namespace"))];
  const namespaces = repository.namespacesOf(object);
  if (namespaces.length === 0 || namespaces.join().includes("${")) return undefined;
  return findChange(repository, object, ["metadata.namespace"]) ? undefined : namespaces;
}

/** Whether an ExternalSecret fills a Secret. The one in the repository is then a placeholder. */
function isExternalSecretTarget(repository: Repository, reference: unknown): boolean {
  if (stringAt(reference, "kind") !== "Secret") return false;
  const name = stringAt(reference, "name") ?? "";
  return repository
    .search("ExternalSecret", name)
    .filter((each) => kindOf(each) === "ExternalSecret")
    .some((each) => (stringAt(each.content, "spec.target.name") ?? objectNameOf(each)) === name);
}

/** Returns the variable's value in each object that an entry may refer to. */
function readVariable(
  repository: Repository,
  { owner, reference }: Entry,
  namespace: string | undefined,
  variable: string,
): Lookup[] {
  const name = stringAt(reference, "name") ?? "";
  const isSecret = stringAt(reference, "kind") === "Secret";
  // Prefer the ConfigMaps that a kustomization includes.
  const candidates = isSecret
    ? repository.find("Secret", name, owner, namespace)
    : repository.preferIncluded(findConfigMaps(repository, name, owner, namespace));
  const read = (object: SourceDocument) =>
    isSecret
      ? readSecret(object, variable)
      : readConfigMap(repository, object, candidates, variable);

  const objects = selectObjects(repository, candidates, owner, namespace);
  if (objects.length > 0) return objects.map(read);

  // A controller may copy the object between namespaces, so the variable's default is not safe.
  const elsewhere = candidates.find((each) => read(each) !== undefined);
  if (!elsewhere) return [];
  return [{ unknown: `is set in ${locate(elsewhere)}, but Flux reads ${namespace}/${name}` }];
}

/**
 * Returns the candidates that may be in a namespace. The nearest file wins, but only among those
 * whose namespaces are written alike, because proximity says nothing about an unknown namespace.
 */
function selectObjects(
  repository: Repository,
  candidates: readonly SourceDocument[],
  from: SourceDocument,
  namespace: string | undefined,
): SourceDocument[] {
  const possible = candidates.filter(
    (each) => !namespace || (knownNamespacesOf(repository, each)?.includes(namespace) ?? true),
  );
  const groups = Map.groupBy(possible, (each) =>
    namespace && repository.mayBeIn(namespace, each)
      ? namespace
      : repository.namespacesOf(each).join(),
  );
  return [...groups.values()].flatMap((group) => nearestTo(from.path, group));
}

function readSecret(secret: SourceDocument, variable: string): Lookup {
  return ["data", "stringData"].some((key) =>
    Object.hasOwn(mappingAt(secret.content, key), variable),
  )
    ? { unknown: `comes from the Secret ${objectNameOf(secret)}, which phoebe does not read` }
    : undefined;
}

/** @param candidates - All ConfigMaps of this name, some of which may be overlays of this one. */
function readConfigMap(
  repository: Repository,
  configMap: ConfigMap,
  candidates: readonly ConfigMap[],
  variable: string,
): Lookup {
  const field = `data.${variable}`;
  const changedBy =
    candidates.find((each) => each.isOverlay && fieldAt(each.content, field) !== undefined) ??
    findChange(repository, configMap, [field])?.owner ??
    candidates.map((each) => findPathChange(repository, each)).find(Boolean)?.owner;
  if (changedBy) return { unknown: `may be changed by ${locate(changedBy)}` };
  if (configMap.isOverlay) return { unknown: `may come from the base of ${locate(configMap)}` };

  const value = fieldAt(configMap.content, field)?.toString();
  return value?.startsWith("ENC[") ? { unknown: `is encrypted in ${configMap.file}` } : value;
}
