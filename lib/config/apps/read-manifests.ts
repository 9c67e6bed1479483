/** Reads the Kubernetes objects of an app folder, and those that it takes from Flux's files. */

import { resolve } from "node:path";
import { ConfigError } from "../../util/config-error.ts";
import { referencesIn } from "../secrets/references.ts";
import { manifestSecretWarnings } from "../secrets/warnings.ts";
import { type Declaration, fluxContextOf, type Reading } from "./declarations.ts";
import { fieldError, locate, type SourceDocument } from "./documents.ts";
import { existsIn, resolvePath } from "./files.ts";
import { substituteAll } from "./flux/tree.ts";
import { buildManifests } from "./kustomize.ts";
import { toObject } from "./manifests.ts";
import { findPulumiAnnotations } from "./pulumi-syntax.ts";
import type { ManifestReferences } from "./schemas.ts";
import type { FluxPart, KubernetesObject, Manifests } from "./types.ts";
import { evaluate } from "./unevaluated.ts";

/** The default namespace of a group of manifests, and when and how they are applied. */
type Placement = Omit<Manifests, "objects"> & { readonly namespace: string };

/** Reads a `manifests/` or `after/` folder, if it exists. */
export function readManifests(
  reading: Reading,
  folder: string,
  placement: Placement,
): Declaration[] {
  if (!existsIn(reading.root, folder)) return [];
  const { documents, references } = build(reading, resolve(reading.root, folder));
  return [{ type: "references", references }, ...declareObjects(reading, documents, placement)];
}

/** Reads the Flux files that `part.file` lists under `manifests`. phoebe only creates their objects. */
export function readReferencedManifests(
  reading: Reading,
  part: FluxPart,
  declared: ManifestReferences,
  placement: Placement,
): Declaration[] {
  const { file } = part;
  const context = fluxContextOf(reading, file, declared);
  const read = (own: Reading, value: string, namespace: string): Declaration[] => {
    const path = resolvePath(reading.root, { file, key: "manifests", value });
    const { documents, references } = build(reading, path);
    const substituted = documents.map((each) => substituteAll(context, each));
    return [
      { type: "references", references },
      ...declareObjects(own, substituted, { ...placement, namespace, createOnly: true, part }),
    ];
  };
  return declared.manifests.flatMap((entry) => {
    const { path, namespace } = typeof entry === "string" ? { ...placement, path: entry } : entry;
    return evaluate(reading, part, (own) => read(own, path, namespace));
  });
}

/** Builds a file, a folder or a kustomization, and finds the references to secrets in its sources. */
function build({ root, warn }: Reading, path: string) {
  const { objects, sources } = buildManifests(root, path);
  const texts = new Map(sources.map(({ file, text }) => [file, text]));
  const references = [...texts].flatMap(([file, text]) => referencesIn(file, text));
  for (const problem of sources.flatMap(manifestSecretWarnings)) warn(problem.path, problem.detail);
  return { documents: objects, references };
}

/**
 * Declares the objects in these documents. A Namespace that Pulumi manages is declared like one in
 * `namespace.yaml`, so that the two are merged.
 */
export function declareObjects(
  { errors }: Reading,
  documents: readonly SourceDocument[],
  { namespace, ...group }: Placement,
): Declaration[] {
  const namespaces: Declaration[] = [];
  const objects = new Map<KubernetesObject, string>();
  for (const document of documents) {
    const object = errors.collect(() => toObject(document, namespace));
    if (!object) continue;
    const { name, labels, annotations } = object.metadata;
    const [problem] = group.createOnly ? [] : findPulumiAnnotations(annotations);
    if (problem) throw new ConfigError(locate(document), [problem]);

    const isNamespace = object.kind === "Namespace";
    if (isNamespace && name === "_")
      throw fieldError(document, "metadata.name", "is a placeholder; refer to its kustomization");
    if (isNamespace && !group.createOnly)
      namespaces.push({ type: "namespace", name, labels, annotations });
    else objects.set(object, locate(document));
  }
  return [...namespaces, { type: "manifests", group, objects }];
}
