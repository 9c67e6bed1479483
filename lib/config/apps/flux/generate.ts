/**
 * Generates the kustomization that kustomize-controller builds for a Flux Kustomization.
 *
 * @see https://github.com/fluxcd/pkg/blob/main/kustomize/kustomize_generator.go
 */
import { join, relative } from "node:path";
import { isMapping } from "../../../util/values.ts";
import {
  fieldError,
  listAt,
  mappingAt,
  readDocuments,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import type { Layout } from "../run-kustomize.ts";
import type { Repository } from "./repository.ts";
import { ArtifactFiles, type SourceFiles, toPosition } from "./source-files.ts";

/** What kustomize gets. */
export interface Generated {
  readonly kustomization: SourceDocument;
  /** Undefined if the source has its files where the repository has them. */
  readonly layout?: Layout;
}

/** Returns the kustomization, or undefined if the source does not have the path. */
export function generateKustomization(
  repository: Repository,
  flux: SourceDocument,
  source: SourceFiles,
): Generated | undefined {
  const spec = mappingAt(flux.content, "spec");
  const start = toPosition(stringAt(spec, "path") ?? "");
  const folder = source.find(start);
  if (!folder) return undefined;

  const asEntry = (position: string) => `./${relative(start, position)}`;
  const file = source.findKustomization(start);
  const [written] = file ? readDocuments(repository.projectRoot, file) : [];
  const base = written ?? {
    ...flux,
    path: join(folder, "(generated)"),
    content: { resources: file ? [] : source.scan(start).map(asEntry) },
  };
  const components = listAt(spec, "components").flatMap((entry) => {
    const position = toPosition(start, String(entry));
    if (source.find(position)) return [asEntry(position)];
    if (spec.ignoreMissingComponents === true) return [];
    throw fieldError(flux, "spec.components", `${entry} does not exist`);
  });
  const kustomization = { ...base, content: mergeSettings(base.content, { ...spec, components }) };
  if (!(source instanceof ArtifactFiles)) return { kustomization };

  const locate: Layout["locate"] = ({ path }, entry) =>
    path === base.path ? source.find(toPosition(start, entry)) : source.findFrom(path, entry);
  return { kustomization, layout: { id: `${source.id}${start}`, locate } };
}

function mergeSettings(written: unknown, spec: Record<string, unknown>): object {
  const content = isMapping(written) ? written : {};
  const append = (key: string) => [...listAt(content, key), ...listAt(spec, key)];
  const images = [...listAt(content, "images")];
  for (const image of listAt(spec, "images").filter(isMapping)) {
    const index = images.findIndex((each) => stringAt(each, "name") === image.name);
    // A tag and a digest both select the version, so either replaces both.
    const version = image.newTag || image.digest ? { newTag: undefined, digest: undefined } : {};
    if (index < 0) images.push(image);
    else images[index] = Object.assign({}, images[index], version, image);
  }
  return {
    ...content,
    namespace: spec.targetNamespace ?? content.namespace,
    namePrefix: spec.namePrefix ?? content.namePrefix,
    nameSuffix: spec.nameSuffix ?? content.nameSuffix,
    patches: append("patches"),
    components: append("components"),
    images,
    // API versions before v1 have these too.
    patchesStrategicMerge: append("patchesStrategicMerge").map(toText),
    patchesJson6902: append("patchesJson6902").map((each) =>
      isMapping(each) ? { ...each, patch: toText(each.patch) } : each,
    ),
  };
}

const toText = (patch: unknown) => (typeof patch === "string" ? patch : JSON.stringify(patch));
