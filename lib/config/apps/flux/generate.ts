/**
 * Generates the kustomization that kustomize-controller builds for a Flux Kustomization.
 *
 * @see https://github.com/fluxcd/pkg/blob/main/kustomize/kustomize_generator.go
 */
import { join, relative, resolve } from "node:path";
import { exists, isFolder } from "../../../util/reader.ts";
import { isMapping } from "../../../util/values.ts";
import {
  fieldAt,
  fieldError,
  listAt,
  mappingAt,
  readDocuments,
  type SourceDocument,
  stringAt,
} from "../documents.ts";
import { findKustomization } from "../run-kustomize.ts";
import { type Artifact, type FindRoot, rootOfAlias } from "./artifacts.ts";
import type { Repository } from "./repository.ts";

/** A folder of the repository, and where it is in a source's artifact. Both are absolute. */
export interface Mount {
  readonly from: string;
  readonly to: string;
}

const normalize = (...paths: string[]) => resolve(join("/", ...paths));
const contains = (folder: string, path: string) => !relative(folder, path).startsWith("..");

/** Returns the path in the repository of a path in an artifact. */
function findInRepository(mounts: readonly Mount[], path: string): string | undefined {
  const mount = mounts.find(({ to }) => contains(to, path));
  return mount && join(mount.from, relative(mount.to, path));
}

/**
 * Returns the folders that an ArtifactGenerator copies into an artifact.
 *
 * @throws {ConfigError} Unless it copies whole folders, and keeps the paths between them.
 * @see https://fluxcd.io/flux/components/source/artifactgenerators/
 */
export function readMounts(
  { projectRoot }: Repository,
  artifact: Artifact,
  findRoot: FindRoot,
): Mount[] {
  const { generator } = artifact;
  const refuse = () =>
    fieldError(
      generator,
      "spec.artifacts",
      `phoebe follows ${artifact.name} only if it copies whole folders of this ` +
        "repository, without exclude or strategy, and keeps the paths between them",
    );
  const mounts = artifact.copy.map((copy) => {
    const [, alias, path = "", glob] =
      /^@([^/]+)\/([^*?[]*?)(\/?\*\*)?$/.exec(stringAt(copy, "from") ?? "") ?? [];
    const root = rootOfAlias(generator, alias, findRoot);
    const from = root && join(root, normalize(path));
    const isPlain =
      listAt(copy, "exclude").length === 0 &&
      (stringAt(copy, "strategy") ?? "Overwrite") === "Overwrite";
    if (!from || !isPlain || !exists(from) || !isFolder(projectRoot, from)) throw refuse();
    // Like cp, it copies a folder into the destination, unless a pattern selects its content.
    const name = glob ? "" : (normalize(path).split("/").at(-1) ?? "");
    return { from, to: normalize(String(fieldAt(copy, "to")).replace(/^@artifact/, ""), name) };
  });
  const keepsPaths = (a: Mount, b: Mount) => relative(a.from, b.from) === relative(a.to, b.to);
  if (!mounts.every((a) => mounts.every((b) => keepsPaths(a, b)))) throw refuse();
  return mounts;
}

/** Returns the kustomization, or undefined if the repository does not have the path. */
export function generateKustomization(
  repository: Repository,
  flux: SourceDocument,
  mounts: readonly Mount[],
): SourceDocument | undefined {
  const spec = mappingAt(flux.content, "spec");
  const path = normalize(stringAt(spec, "path") ?? "");
  const own = findInRepository(mounts, path);
  // The path of an artifact can also be above the folders that were copied into it.
  const folders = own
    ? [own]
    : mounts.filter(({ to }) => contains(path, to)).map(({ from }) => from);
  const [folder] = folders;
  if (!folder || !exists(folder)) return undefined;

  const file = own && findKustomization(own);
  const resources = file ? [] : folders.flatMap((each) => repository.scan(each));
  const [written] = file ? readDocuments(repository.projectRoot, file) : [];
  const base = written ?? {
    ...flux,
    path: join(folder, "(generated)"),
    content: { resources: resources.map((each) => `./${relative(folder, each)}`) },
  };
  const components = listAt(spec, "components").flatMap((entry) => {
    const found = findInRepository(mounts, normalize(path, String(entry)));
    if (found && exists(found)) return [`./${relative(folder, found)}`];
    if (spec.ignoreMissingComponents === true) return [];
    throw fieldError(flux, "spec.components", `${entry} does not exist`);
  });
  return { ...base, content: mergeSettings(base.content, { ...spec, components }) };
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
