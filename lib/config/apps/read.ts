/**
 * Reads the folders that `phoebe:apps` names:
 *
 *   flux.yaml                      namespaces and bootstrap Secrets from Flux's manifests
 *   <namespace>/namespace.yaml     labels and annotations of the namespace
 *   <namespace>/manifests/         objects that are applied before the releases
 *   <namespace>/<release>/         release.yaml and values.yaml of a Helm release
 *   <namespace>/<release>/after/   objects that are applied once the release is ready
 */

import { join, relative, resolve } from "node:path";
import { z } from "zod";
import { ConfigError, ErrorCollector, parseWith } from "../../util/config-error.ts";
import { UnreadableError } from "../../util/files.ts";
import { docLink } from "../../util/paths.ts";
import { exists, isFolder, readText } from "../../util/reader.ts";
import { dnsLabel } from "../../util/strings.ts";
import { deepMerge, isMapping, parseYaml } from "../../util/yaml.ts";
import { referencesIn } from "../secrets/references.ts";
import { manifestSecretWarnings } from "../secrets/warnings.ts";
import { fieldError, kindOf, locate, type SourceDocument } from "./documents.ts";
import { readHelmRelease } from "./flux/helm-release.ts";
import { listFolders, readNamespaceTree } from "./flux/namespaces.ts";
import { Repository } from "./flux/repository.ts";
import { type FluxContext, FluxTree, substituteAll } from "./flux/tree.ts";
import { applyOverlay } from "./flux/values.ts";
import { buildManifests } from "./kustomize.ts";
import { toObject } from "./manifests.ts";
import { findPulumiAnnotations, findPulumiValues } from "./pulumi-syntax.ts";
import { sortReleases } from "./release-order.ts";
import {
  chartReleaseSchema,
  fluxFileSchema,
  fluxReleaseSchema,
  type ManifestReferences,
  todoSchema,
} from "./schemas.ts";
import { type Apps, identityOf, type Manifests, type Release, releaseKeyOf } from "./types.ts";

/**
 * Reads app folders. Each adds to the ones before it. No secret is resolved.
 *
 * @param root - The folder of `Pulumi.yaml`, to which all paths are relative.
 * @throws {UserError} Lists every problem in the files.
 */
export function readApps(root: string, folders: string | readonly string[]): Apps {
  const reader = new AppsReader(root);
  reader.read([folders].flat());
  return reader.finish();
}

const stringMap = z
  .record(z.string(), z.string({ error: "expected a string; put it in quotes" }))
  .nullish();
const namespaceSchema = z.strictObject({
  apiVersion: z.literal("v1").optional(),
  kind: z
    .literal("Namespace", { error: "expected Namespace; put other objects in manifests/" })
    .optional(),
  metadata: z
    .strictObject({ name: z.string().optional(), labels: stringMap, annotations: stringMap })
    .nullish(),
});

type ReleaseLocation = Pick<Release, "folder" | "namespace" | "name">;
/** The default namespace of a group of manifests, and when and how they are applied. */
type Placement = Omit<Manifests, "objects"> & { readonly namespace: string };

/** Accumulates the declarations and errors of several app folders. */
class AppsReader {
  readonly #root: string;
  #tree: FluxTree;
  readonly #errors = new ErrorCollector();
  readonly #warnings = new Set<string>();
  /** The namespaces that come from the user's Flux files. phoebe never updates them. */
  readonly #fluxNamespaces = new Set<string>();
  readonly #apps: Omit<Apps, "warnings"> = {
    namespaces: [],
    releases: [],
    incompleteReleases: [],
    manifests: [],
    locations: new Map(),
    references: [],
  };

  constructor(root: string) {
    this.#root = root;
    this.#tree = new FluxTree(new Repository(root));
  }

  read(folders: readonly string[]): void {
    // Read every flux.yaml first: its `cluster` and `substitute` apply to all folders.
    const fluxFiles = folders.flatMap(
      (folder) => this.#errors.collect(() => this.#parseFluxFile(join(folder, "flux.yaml"))) ?? [],
    );
    for (const { file, declared } of fluxFiles)
      this.#errors.collect(() => this.#readFluxManifests(file, declared));
    for (const folder of folders) this.#readFolder(folder);
  }

  #readFolder(folder: string): void {
    if (!this.#exists(folder)) {
      const detail = "the folder does not exist. Use [] to manage no apps";
      throw new ConfigError("configuration", [{ path: "apps", value: folder, detail }]);
    }
    for (const namespace of listFolders(this.#root, folder))
      this.#errors.collect(() => this.#readNamespaceFolder(join(folder, namespace), namespace));
  }

  finish(): Apps {
    this.#errors.throwIfAny();
    assertNoDuplicates(this.#apps);
    const namespaces = this.#apps.namespaces.filter(
      ({ name, labels, annotations }) =>
        !this.#fluxNamespaces.has(name) || Object.keys({ ...labels, ...annotations }).length > 0,
    );
    const skipped = this.#apps.incompleteReleases.map(releaseKeyOf);
    const releases = sortReleases(
      this.#apps.releases.map((release) => ({
        ...release,
        after: release.after.filter((key) => !skipped.includes(key)),
      })),
    );
    const warnings = [...this.#warnings, ...this.#tree.warnings];
    return { ...this.#apps, namespaces, releases, warnings };
  }

  #readNamespaceFolder(folder: string, namespace: string): void {
    assertNamedLike(folder, namespace, "namespace");
    const errors = this.#errors;
    errors.collect(() => this.#readNamespaceFile(join(folder, "namespace.yaml"), namespace));
    errors.collect(() => this.#readManifests(join(folder, "manifests"), { namespace }));
    for (const name of listFolders(this.#root, folder)) {
      if (name === "manifests") continue;
      const release = releaseKeyOf({ namespace, name });
      errors.collect(() => this.#readRelease({ folder: join(folder, name), namespace, name }));
      errors.collect(() =>
        this.#readManifests(join(folder, name, "after"), { namespace, release }),
      );
    }
  }

  #readNamespaceFile(file: string, name: string): void {
    const { metadata } = parseWith(namespaceSchema, this.#readPlainYaml(file), file);
    // Flux repositories often write "_" as a placeholder, which kustomize replaces.
    if (metadata?.name !== undefined && ![name, "_"].includes(metadata.name)) {
      const detail = `differs from the folder's name, ${name}`;
      throw new ConfigError(file, [{ path: "metadata.name", value: metadata.name, detail }]);
    }
    const problems = findPulumiAnnotations(metadata?.annotations);
    if (problems.length > 0) throw new ConfigError(file, problems);
    const namespace = this.#declareNamespace(name);
    Object.assign(namespace.labels, metadata?.labels);
    Object.assign(namespace.annotations, metadata?.annotations);
  }

  #declareNamespace(name: string) {
    const known = this.#apps.namespaces.find((each) => each.name === name);
    const namespace = known ?? { name, labels: {}, annotations: {} };
    if (!known) this.#apps.namespaces.push(namespace);
    return namespace;
  }

  #declareStorageNamespace(file: string, name: string | undefined): void {
    if (name === undefined) return;
    assertNamedLike(file, name, "namespace", "the storage namespace");
    this.#declareNamespace(name);
  }

  #readRelease(location: ReleaseLocation): void {
    assertNamedLike(location.folder, location.name, "release");
    const { releases } = this.#apps;
    const file = join(location.folder, "release.yaml");
    if (!this.#exists(file)) {
      // A later folder may add after/ to a release from an earlier one.
      if (releases.some((release) => releaseKeyOf(release) === releaseKeyOf(location))) return;
      const detail =
        "is missing. If this folder belongs to Flux, do not list it in phoebe:apps: " +
        `see ${docLink("guides/use-your-flux-repository.md")}`;
      throw new ConfigError(location.folder, [{ path: "release.yaml", detail }]);
    }

    const content = this.#readPlainYaml(file);
    const { todo } = parseWith(todoSchema, content, file);
    if (todo) {
      const problem = {
        path: file,
        detail: `is skipped until you settle and delete its todo: ${todo}`,
      };
      this.#apps.incompleteReleases.push({ ...location, problem });
      this.#warnings.add(`${problem.path}: ${problem.detail}`);
      return;
    }
    if ("helmRelease" in content) {
      releases.push(this.#readFluxRelease(file, content, location));
      return;
    }
    const { valuesFiles, ...declared } = parseWith(chartReleaseSchema, content, file);
    if (declared.lifecycle === "managed" && declared.storageNamespace !== undefined) {
      const detail = "is only for lifecycle: bootstrap or crds. Remove it";
      throw new ConfigError(file, [{ path: "storageNamespace", detail }]);
    }
    this.#declareStorageNamespace(file, declared.storageNamespace);
    const values = [
      ...valuesFiles.map((path) => this.#resolve(file, "valuesFiles", path, "file")),
      join(location.folder, "values.yaml"),
    ]
      .map((path) => this.#readPlainYaml(relative(this.#root, resolve(this.#root, path))))
      .reduce(deepMerge);
    releases.push({ ...declared, ...location, values });
  }

  #readFluxRelease(file: string, content: unknown, location: ReleaseLocation): Release {
    const declared = parseWith(fluxReleaseSchema, content, file);
    const { helmRelease, lifecycle, cni, after, timeout } = declared;
    if (this.#exists(join(location.folder, "values.yaml"))) {
      const detail = `is not used with helmRelease. Move its values to ${helmRelease}, or to values in release.yaml`;
      throw new ConfigError(location.folder, [{ path: "values.yaml", detail }]);
    }
    const context = this.#createFluxContext(file, declared);
    const placement = { namespace: location.namespace, release: releaseKeyOf(location) };
    this.#readReferencedManifests(context, declared, placement);

    const path = this.#resolve(file, "helmRelease", helmRelease, "file");
    const release = readHelmRelease(context, path, { ...location, lifecycle });
    this.#declareStorageNamespace(helmRelease, release.storageNamespace);
    const values = applyOverlay(release.values, declared.values);
    assertPlainData(helmRelease, { values });
    const settings = { lifecycle, cni, after, timeout: timeout ?? release.timeout };
    return { ...release, ...location, ...settings, values };
  }

  #parseFluxFile(file: string) {
    if (!this.#exists(file)) return undefined;
    const declared = parseWith(fluxFileSchema, this.#readPlainYaml(file), file);
    const { repository, settings } = this.#tree;
    const cluster = declared.cluster && this.#resolve(file, "cluster", declared.cluster, "folder");
    this.#tree = new FluxTree(repository, {
      cluster: cluster ?? settings.cluster,
      substitute: { ...settings.substitute, ...declared.substitute },
    });
    return { file, declared };
  }

  #readFluxManifests(file: string, declared: z.output<typeof fluxFileSchema>): void {
    const context = this.#createFluxContext(file, declared);
    const placement = { namespace: "default", createOnly: true };
    if (declared.namespaces) {
      const tree = this.#resolve(file, "namespaces", declared.namespaces, "folder");
      const namespaces = readNamespaceTree(this.#tree.repository, tree);
      const documents = namespaces.map((each) => substituteAll(context, each));
      this.#addObjects(documents, placement);
    }
    this.#readReferencedManifests(context, declared, placement);
  }

  #createFluxContext(file: string, { substitute }: ManifestReferences): FluxContext {
    const warn = (location: string, text: string) => this.#warnings.add(`${location}: ${text}`);
    return { tree: this.#tree, file, substitute, warn };
  }

  #readReferencedManifests(
    context: FluxContext,
    { manifests }: ManifestReferences,
    placement: Placement,
  ): void {
    for (const entry of manifests) {
      const { path, namespace } = typeof entry === "string" ? { ...placement, path: entry } : entry;
      this.#errors.collect(() => {
        const built = this.#build(this.#resolve(context.file, "manifests", path));
        const documents = built.map((each) => substituteAll(context, each));
        this.#addObjects(documents, { ...placement, namespace, createOnly: true });
      });
    }
  }

  #readManifests(folder: string, placement: Placement): void {
    if (this.#exists(folder)) this.#addObjects(this.#build(resolve(this.#root, folder)), placement);
  }

  #build(path: string): readonly SourceDocument[] {
    const { objects, sources } = buildManifests(this.#root, path);
    for (const [file, text] of new Map(sources.map(({ file, text }) => [file, text])))
      this.#apps.references.push(...referencesIn(file, text));
    for (const { path, detail } of sources.flatMap(manifestSecretWarnings))
      this.#warnings.add(`${path}: ${detail}`);
    return objects;
  }

  #addObjects(documents: readonly SourceDocument[], { namespace, ...group }: Placement): void {
    const objects = documents.flatMap((document) => {
      const object = this.#errors.collect(() => toObject(document, namespace));
      if (!object) return [];
      const [problem] = group.createOnly ? [] : findPulumiAnnotations(object.metadata.annotations);
      if (problem) throw new ConfigError(locate(document), [problem]);
      if (kindOf(document) === "Namespace" && !this.#addNamespace(document, group)) return [];
      this.#apps.locations.set(object, locate(document));
      return [object];
    });
    if (objects.length > 0) this.#apps.manifests.push({ ...group, objects });
  }

  /** A namespace may be declared more than once. Returns whether to apply this manifest too. */
  #addNamespace(document: SourceDocument, group: Omit<Manifests, "objects">): boolean {
    const { name, labels, annotations } = toObject(document, "").metadata;
    if (name === "_")
      throw fieldError(document, "metadata.name", "is a placeholder; refer to its kustomization");
    if (!group.createOnly) {
      Object.assign(this.#declareNamespace(name).labels, labels);
      Object.assign(this.#declareNamespace(name).annotations, annotations);
      return false;
    }
    const isNew = !this.#fluxNamespaces.has(name);
    if (!group.release) this.#fluxNamespaces.add(name);
    return isNew;
  }

  /** Reads an optional file that previews may show, and that therefore cannot hold secrets. */
  #readPlainYaml(file: string): Record<string, unknown> {
    if (!this.#exists(file)) return {};
    const text = readText(this.#root, file);
    const problems = referencesIn(file, text).map(({ where }) => ({
      path: where,
      detail: "secrets are not filled in here. Put a Secret in manifests/, and refer to it by name",
    }));
    if (problems.length > 0) throw new ConfigError(file, problems);

    const content = parseYaml(file, text, { kubernetes: true }) ?? {};
    if (!isMapping(content))
      throw new ConfigError(file, [{ path: "the file", detail: "expected a mapping" }]);
    assertPlainData(file, content);
    return content;
  }

  #resolve(file: string, key: string, value: string, type?: "file" | "folder"): string {
    const path = resolve(this.#root, value);
    const problem = findPathProblem(this.#root, path, type);
    if (!problem) return path;
    const detail = `${problem}. Paths are relative to the folder of Pulumi.yaml`;
    throw new ConfigError(file, [{ path: key, value, detail }]);
  }

  #exists(path: string): boolean {
    return exists(resolve(this.#root, path));
  }
}

/**
 * The names that Kubernetes and Helm accept. They become parts of API paths and of Helm's arguments.
 *
 * @see https://kubernetes.io/docs/concepts/overview/working-with-objects/names/
 */
const nameRules = {
  namespace: {
    pattern: dnsLabel,
    text: '63 lowercase letters, digits and "-"',
  },
  release: {
    pattern: /^[a-z0-9]([a-z0-9.-]{0,51}[a-z0-9])?$/,
    text: '53 lowercase letters, digits, "-" and "."',
  },
};

function assertNamedLike(
  location: string,
  name: string,
  what: keyof typeof nameRules,
  path = "the folder's name",
): void {
  const { pattern, text } = nameRules[what];
  if (pattern.test(name)) return;
  const detail = `is not a valid ${what} name. Use up to ${text}, with a letter or digit at each end`;
  throw new ConfigError(location, [{ path, detail }]);
}

function assertPlainData(file: string, content: unknown): void {
  const problems = findPulumiValues(content);
  if (problems.length > 0) throw new ConfigError(file, problems);
}

function findPathProblem(root: string, path: string, type?: "file" | "folder"): string | undefined {
  try {
    const actual = isFolder(root, path) ? "folder" : "file";
    return type && type !== actual ? `is not a ${type}` : undefined;
  } catch (error) {
    if (!(error instanceof UnreadableError)) throw error;
    return error.reason;
  }
}

function assertNoDuplicates({ releases, locations }: Pick<Apps, "releases" | "locations">): void {
  const declarations = [
    ...releases.map((release) => ({
      id: `release ${releaseKeyOf(release)}`,
      location: release.folder,
    })),
    ...[...locations].map(([object, location]) => ({ id: identityOf(object), location })),
  ];
  const problems = [...Map.groupBy(declarations, ({ id }) => id)]
    .filter(([, group]) => group.length > 1)
    .map(([path, group]) => {
      const sources = group.map(({ location }) => location).join(" and ");
      return { path, detail: `is declared twice, in ${sources}. Remove one` };
    });
  if (problems.length > 0) throw new ConfigError("apps", problems);
}
