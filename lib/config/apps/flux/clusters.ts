/** Finds where Flux starts: the root Kustomization of each cluster in a repository. */
import { dirname, join, resolve, sep } from "node:path";
import { attempt } from "../../../util/errors.ts";
import { exists } from "../../../util/reader.ts";
import { isMapping } from "../../../util/values.ts";
import { parseYaml } from "../../../util/yaml.ts";
import { fieldAt, listAt, mappingAt, type SourceDocument, stringAt } from "../documents.ts";
import { isKustomizationFile } from "../kustomize.ts";
import { runKustomize } from "../run-kustomize.ts";
import {
  foldersBetween,
  hasFluxKustomization,
  isFluxKustomization,
  type Repository,
} from "./repository.ts";

/** Where Flux starts in one cluster. Paths are absolute. */
export interface FluxRoot {
  /** The folder that Flux syncs. */
  readonly folder: string;
  /** The root of its source. An OCI artifact may hold only a subfolder of the repository. */
  readonly sourceRoot: string;
  /** The root Kustomization, if a file declares it, as `flux bootstrap` does. */
  readonly kustomization?: SourceDocument;
  /** The `spec` of the FluxInstance that generates the root Kustomization. */
  readonly instance?: SourceDocument;
}

/** Returns the root of every cluster, or none if the repository has no Flux Kustomization. */
export function findRoots(repository: Repository): FluxRoot[] {
  const kustomizations = repository.search(hasFluxKustomization).filter(isFluxKustomization);
  const declared = declaredRoots(repository, kustomizations);
  // Other tools, such as Terraform, create a root that no file declares. Next to a declared root,
  // only a sibling folder counts, because the others are usually apps that are commented out.
  const implied = impliedFolders(repository, kustomizations, declared).filter(
    (folder) =>
      declared.length === 0 || declared.some((each) => dirname(each.folder) === dirname(folder)),
  );
  const roots = [
    ...declared,
    ...implied.map((folder) => ({ folder, sourceRoot: repository.gitRoot })),
  ];
  return roots.filter((root) => roots.find(({ folder }) => folder === root.folder) === root);
}

/** Returns the root of the cluster that syncs a folder. */
export function rootAt(repository: Repository, folder: string): FluxRoot {
  const kustomizations = repository
    .search(
      hasFluxKustomization,
      new RegExp(`${escapeName(folder, repository.gitRoot)}/?["']?\\s*([,}#]|$)`, "m"),
    )
    .filter(isFluxKustomization);
  const declared = declaredRoots(repository, kustomizations).find((each) => each.folder === folder);
  if (declared) return declared;
  // Clusters can share an instance, whose path is then a variable or is patched.
  const shared = findInstances(repository)
    .filter((each) => !locateFolder(repository, each, fieldAt(each.content, "sync")))
    .filter((each) => hasPatches(each) || fieldAt(each.content, "sync.path"));
  const files = shared.length > 0 ? filesReachedFrom(repository, folder) : new Set();
  const own = shared.filter(({ path }) => files.has(path));
  const instance = own.find(hasPatches) ?? own[0] ?? shared.find(hasPatches);
  return { folder, sourceRoot: repository.gitRoot, instance };
}

/** Returns the files that a folder's Kustomizations and their descendants list, as they are written. */
function filesReachedFrom(repository: Repository, folder: string): Set<string> {
  const files = filesAt(repository, folder);
  for (const path of files) {
    if (!hasFluxKustomization.test(repository.texts.get(path) ?? "")) continue;
    const below = repository
      .documentsIn(path)
      .filter(isFluxKustomization)
      .flatMap((each) => locateKustomization(repository, each) ?? [])
      .flatMap((each) => [...filesAt(repository, each.folder)]);
    for (const file of below) files.add(file);
  }
  return files;
}

/** Returns a pattern for the end of a path that leads to a folder. It saves parsing other files. */
const escapeName = (folder: string, gitRoot: string) =>
  folder === gitRoot ? "" : folder.slice(folder.lastIndexOf(sep) + 1).replace(/\W/g, ".");

function declaredRoots(repository: Repository, kustomizations: SourceDocument[]): FluxRoot[] {
  const generated = findInstances(repository).flatMap((instance) => {
    const location = locateFolder(repository, instance, fieldAt(instance.content, "sync"));
    return location ? [{ ...location, instance }] : [];
  });
  const located = kustomizations.flatMap((kustomization) => {
    const location = locateKustomization(repository, kustomization);
    if (!location) return [];
    return [{ ...location, kustomization, files: filesAt(repository, location.folder) }];
  });
  // A root applies itself, and nothing above it does.
  const selfApplying = located.filter(({ folder, kustomization: { path }, files }) => {
    const isAbove = (other: (typeof located)[number]) =>
      other.folder !== folder && other.files.has(path) && !files.has(other.kustomization.path);
    return files.has(path) && !located.some(isAbove);
  });
  // An app may list its own Kustomization too. If a FluxInstance says where Flux starts, any
  // Kustomization within another's folder is such an app, even while nothing else includes it.
  const isApp = ({ folder, kustomization: { path } }: (typeof located)[number]) =>
    generated.some((root) => filesAt(repository, root.folder).has(path)) ||
    [...generated, ...located].some((other) => folder.startsWith(other.folder + sep));
  return [...generated, ...selfApplying.filter((each) => generated.length === 0 || !isApp(each))];
}

/** Returns the folders of the Kustomizations that are outside of what any other one builds. */
function impliedFolders(
  repository: Repository,
  kustomizations: SourceDocument[],
  declared: FluxRoot[],
): string[] {
  const built = [
    ...declared,
    ...kustomizations.flatMap((each) => locateKustomization(repository, each) ?? []),
  ].map(({ folder }) => folder);
  const isBelow = (folders: string[], path: string) =>
    folders.some((folder) => path.startsWith(folder + sep));
  const included = repository.filesIncludedBy(built.flatMap((folder) => repository.scan(folder)));
  const folders = kustomizations
    .filter(({ path }) => !included.has(path) && !isBelow(built, path))
    .map(({ path }) => repository.outermostIncluding(path))
    .filter((path) => !isComponent(repository, path))
    .map((path) => dirname(path));
  return [...new Set(folders)].filter((folder) => !isBelow(folders, folder));
}

const isComponent = (repository: Repository, path: string) =>
  isKustomizationFile(path) &&
  stringAt(repository.documentsIn(path)[0]?.content, "kind") === "Component";

const filesAt = (repository: Repository, folder: string) =>
  repository.filesIncludedBy(repository.scan(folder));

function locateKustomization(repository: Repository, kustomization: SourceDocument) {
  const source = mappingAt(kustomization.content, "spec.sourceRef");
  const path = stringAt(kustomization.content, "spec.path") ?? ".";
  const location = locateFolder(repository, kustomization, { kind: source.kind, path });
  // The path "./" fits any source, so it counts only for Flux's own.
  const isForeign = location?.folder === repository.gitRoot && source.name !== "flux-system";
  return isForeign || source.kind === "ExternalArtifact" ? undefined : location;
}

/** Finds the folder that a source's `kind` and a `path` in it stand for. */
function locateFolder({ gitRoot }: Repository, document: SourceDocument, sync: unknown) {
  const path = stringAt(sync, "path");
  if (!path) return undefined;
  const isGit = (stringAt(sync, "kind") ?? "GitRepository") === "GitRepository";
  return (isGit ? [gitRoot] : foldersBetween(gitRoot, dirname(document.path)))
    .map((sourceRoot) => ({ sourceRoot, folder: resolve(join(sourceRoot, join("/", path))) }))
    .find(({ folder }) => exists(folder));
}

const hasPatches = ({ content }: SourceDocument) => listAt(content, "kustomize.patches").length > 0;

/**
 * Returns the `spec` of each FluxInstance, from manifests and from the values of its chart.
 *
 * @see https://fluxcd.control-plane.io/operator/fluxinstance/
 */
function findInstances(repository: Repository): SourceDocument[] {
  const instances = repository
    .search(/kind["']?: *["']?FluxInstance|\binstance: *(\{|&|#|$)/m)
    .flatMap((each) => instanceSpecsIn(each.content).map((content) => ({ ...each, content })));
  // Helm values can be split over several files, so patches without a `sync` apply to all.
  const shared = instances.find((each) => hasPatches(each) && !fieldAt(each.content, "sync.path"));
  const kustomize = fieldAt(shared?.content, "kustomize");
  return instances.map((each) => ({
    ...each,
    content: Object.assign({ kustomize }, each.content),
  }));
}

function instanceSpecsIn(value: unknown): unknown[] {
  if (typeof value === "string" && /^instance:$/m.test(value))
    return instanceSpecsIn(attempt(() => parseYaml("values", value, { kubernetes: true })));
  if (Array.isArray(value)) return value.flatMap(instanceSpecsIn);
  if (!isMapping(value)) return [];
  if (value.kind === "FluxInstance") return [value.spec];
  if (isMapping(value.instance)) return [value.instance];
  return Object.values(value).flatMap(instanceSpecsIn);
}

/**
 * Returns the root Kustomization of a cluster that has no manifest for it, as flux-operator would
 * generate it.
 *
 * @param instance - The `spec` of the FluxInstance. Its content is empty if there is none.
 */
export function generateRoot(
  { projectRoot }: Repository,
  { folder, sourceRoot }: FluxRoot,
  instance: SourceDocument,
): SourceDocument {
  const name = stringAt(instance.content, "sync.name") ?? "flux-system";
  const content = {
    apiVersion: "kustomize.toolkit.fluxcd.io/v1",
    kind: "Kustomization",
    metadata: { name, namespace: "flux-system" },
    spec: {
      path: `.${folder.slice(sourceRoot.length)}`,
      sourceRef: { kind: stringAt(instance.content, "sync.kind") ?? "GitRepository", name },
    },
  };
  // Most patches are for Flux's controllers, which are not built here.
  const patches = listAt(instance.content, "kustomize.patches").filter((each) =>
    fieldAt(each, "target")
      ? (stringAt(each, "target.kind") ?? "Kustomization").includes("Kustomization")
      : hasFluxKustomization.test(stringAt(each, "patch") ?? ""),
  );
  if (patches.length === 0) return { ...instance, content };
  const [built] = runKustomize(
    projectRoot,
    { ...instance, content: { patches } },
    { objects: [content] },
  );
  return built?.read() ?? { ...instance, content };
}
