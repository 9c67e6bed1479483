/**
 * The root Kustomization that flux-operator generates from a FluxInstance.
 *
 * @see https://fluxcd.control-plane.io/operator/fluxinstance/
 */

import { UserError } from "../../../util/errors.ts";
import { isMapping, parseYaml } from "../../../util/yaml.ts";
import { fieldAt, listAt, type SourceDocument, stringAt } from "../documents.ts";

/** A kustomization file or a Flux Kustomization. */
export interface Kustomization extends SourceDocument {
  /** If a FluxInstance generates it, that instance's `kustomize` section. */
  readonly generator?: SourceDocument;
}

/** The fields of a Flux Kustomization that change the objects which it applies. */
const buildFields = /\b(patches|postBuild|components|images|targetNamespace|name(Pre|Suf)fix)\b/;

/** Matches a patch of `spec.path`. Unlike a JSON patch's own `path`, its value is relative. */
const syncPathField = /\/spec\/path\b|\bpath"?: *["']?[\w.$]/;

/** Returns the root Kustomizations of the instances whose patches may reach other objects. */
export function rootKustomizationsIn(documents: readonly SourceDocument[]): Kustomization[] {
  const instances = documents.flatMap((document) =>
    instanceSpecsIn(document.content).map((content) => ({ ...document, content })),
  );
  const syncOf = ({ content }: SourceDocument) =>
    stringAt(content, "sync.path") ? [fieldAt(content, "sync")] : [];

  return instances
    .filter(({ content }) =>
      [buildFields, syncPathField].some((each) => each.test(patchTextOf(content))),
    )
    .flatMap((instance) => {
      // Helm values can be split over several files, so look for a missing `sync` in the others.
      const syncs = syncOf(instance).length > 0 ? syncOf(instance) : instances.flatMap(syncOf);
      return syncs.map((sync) => generateRoot(instance, sync));
    });
}

const patchTextOf = (spec: unknown) =>
  listAt(spec, "kustomize.patches")
    .map((entry) => stringAt(entry, "patch"))
    .join("\n");

function generateRoot(instance: SourceDocument, sync: unknown): Kustomization {
  const content = {
    apiVersion: "kustomize.toolkit.fluxcd.io/v1",
    kind: "Kustomization",
    metadata: { name: stringAt(sync, "name") ?? "flux-system", namespace: "flux-system" },
    spec: { path: stringAt(sync, "path"), sourceRef: { name: "flux-system" } },
  };
  const generator = { ...instance, content: fieldAt(instance.content, "kustomize") };
  return { ...instance, content, generator };
}

/** Finds FluxInstances and values of the flux-instance chart, also in a ConfigMap's text. */
function instanceSpecsIn(value: unknown): unknown[] {
  if (typeof value === "string")
    return /^\s*instance:$/m.test(value) ? instanceSpecsIn(parseMapping(value)) : [];
  if (Array.isArray(value)) return value.flatMap(instanceSpecsIn);
  if (!isMapping(value)) return [];
  if (value.kind === "FluxInstance") return [value.spec];
  if (isMapping(value.instance)) return [value.instance];
  return Object.values(value).flatMap(instanceSpecsIn);
}

function parseMapping(text: string): unknown {
  try {
    const value = parseYaml("values", text, { kubernetes: true });
    return isMapping(value) ? value : undefined;
  } catch (error) {
    if (error instanceof UserError) return undefined;
    throw error;
  }
}
