/**
 * Reads the folders that `phoebe:apps` names:
 *
 *   flux.yaml                      namespaces and bootstrap Secrets from Flux's manifests
 *   <namespace>/namespace.yaml     labels and annotations of the namespace
 *   <namespace>/manifests/         objects that are applied before the releases
 *   <namespace>/<release>/         release.yaml and values.yaml of a Helm release
 *   <namespace>/<release>/after/   objects that are applied once the release is ready
 */

import { join } from "node:path";
import { z } from "zod";
import { ConfigError, ErrorCollector, parseWith } from "../../util/config-error.ts";
import { attempt, UserError } from "../../util/errors.ts";
import { refuseUnread } from "../unread-files.ts";
import {
  combineDeclarations,
  type Declaration,
  fluxContextOf,
  type Reading,
  releaseKeysIn,
} from "./declarations.ts";
import { assertNamedLike, existsIn, readPlainYaml, resolvePath } from "./files.ts";
import { listFolders, readNamespaceTree } from "./flux/namespaces.ts";
import { Repository } from "./flux/repository.ts";
import { FluxTree, substituteAll } from "./flux/tree.ts";
import { findPulumiAnnotations } from "./pulumi-syntax.ts";
import { declareObjects, readManifests, readReferencedManifests } from "./read-manifests.ts";
import { readRelease } from "./read-release.ts";
import { fluxFileSchema } from "./schemas.ts";
import { type Apps, releaseKeyOf } from "./types.ts";
import { asUnevaluated, describeUnevaluated, evaluate } from "./unevaluated.ts";
import { findUnreadAppFiles } from "./unread-files.ts";

/**
 * Reads app folders. Each adds to the ones before it. No secret is resolved.
 *
 * @param root - The folder of `Pulumi.yaml`, to which all paths are relative.
 * @throws {UserError} Lists every problem in phoebe's own files. Those in Flux's files are in
 *   `unevaluated`.
 */
export function readApps(root: string, folders: string | readonly string[]): Apps {
  const errors = new ErrorCollector();
  const warnings = new Set<string>();
  const warn = (location: string, text: string) => warnings.add(`${location}: ${text}`);

  // Parse every flux.yaml first: its `cluster` and `substitute` apply to all folders.
  const fluxFiles = [folders]
    .flat()
    .flatMap((folder) => errors.collect(() => parseFluxFile(root, folder)) ?? []);
  const reading = { root, tree: fluxTreeOf(root, fluxFiles), errors, warn };

  const declarations = fluxFiles.flatMap(
    (fluxFile) => errors.collect(() => readFluxManifests(reading, fluxFile)) ?? [],
  );
  for (const folder of [folders].flat())
    declarations.push(...readAppFolder(reading, folder, releaseKeysIn(declarations)));
  for (const folder of [folders].flat())
    errors.collect(() => refuseUnread(root, "apps", findUnreadAppFiles(root, folder)));
  // A file that the search for Flux's objects has skipped may hold what an error calls missing.
  const { undecodable, unparsable } = reading.tree.repository;
  const asSkipped = ({ message }: Error) => `Skipped in the search for Flux's objects: ${message}`;
  for (const error of undecodable) warnings.add(asSkipped(error));
  errors.throwIfAny();
  const apps = combineDeclarations(declarations);
  const skipped = [...undecodable, ...unparsable].map(asSkipped);
  const unevaluated = apps.unevaluated.map((part) => ({
    ...part,
    causes: [...part.causes, ...skipped],
  }));
  return {
    ...apps,
    unevaluated,
    warnings: [...describeUnevaluated(unevaluated), ...warnings, ...reading.tree.warnings],
  };
}

/** A parsed `flux.yaml`. */
interface FluxFile {
  readonly file: string;
  readonly declared: z.output<typeof fluxFileSchema>;
  /** The absolute path of `declared.cluster`, or why there is no such folder. */
  readonly cluster: string | UserError | undefined;
}

function parseFluxFile(root: string, folder: string): FluxFile | undefined {
  const file = join(folder, "flux.yaml");
  if (!existsIn(root, file)) return undefined;
  const declared = parseWith(fluxFileSchema, readPlainYaml(root, file), file);
  const value = declared.cluster;
  const cluster =
    value && attempt(() => resolvePath(root, { file, key: "cluster", value }, "folder"));
  return { file, declared, cluster };
}

/** Creates the tree of Flux Kustomizations. A later file's settings replace an earlier file's. */
function fluxTreeOf(root: string, files: readonly FluxFile[]): FluxTree {
  const cluster = files.findLast((each) => each.cluster !== undefined)?.cluster;
  return new FluxTree(new Repository(root), {
    ...(cluster instanceof UserError ? { clusterError: cluster } : { cluster }),
    substitute: Object.assign({}, ...files.map(({ declared }) => declared.substitute)),
  });
}

/** Reads the namespaces and the manifests that a `flux.yaml` takes from Flux's files. */
function readFluxManifests(reading: Reading, { file, declared, cluster }: FluxFile): Declaration[] {
  const part = { file, type: "objects before releases" } as const;
  const placement = { namespace: "default", createOnly: true, part };
  const context = fluxContextOf(reading, file, declared);
  const namespaces = evaluate(reading, part, (own) => {
    if (cluster instanceof UserError) throw cluster;
    const value = declared.namespaces;
    const folder = value && resolvePath(reading.root, { file, key: "namespaces", value }, "folder");
    const documents = folder ? readNamespaceTree(reading.tree.repository, folder) : [];
    // One namespace with an unknown variable does not keep the others from being read.
    const substituted = documents.map((each) => attempt(() => substituteAll(context, each)));
    const known = substituted.flatMap((each) => (each instanceof UserError ? [] : each));
    const errors = substituted.filter((each) => each instanceof UserError);
    return [
      ...declareObjects(own, known, placement),
      ...errors.map((each) => asUnevaluated(part, each)),
    ];
  });
  return [...namespaces, ...readReferencedManifests(reading, part, declared, placement)];
}

/** @param earlier - The releases of the app folders before this one, by their keys. */
function readAppFolder(
  reading: Reading,
  folder: string,
  earlier: readonly string[],
): Declaration[] {
  if (!existsIn(reading.root, folder)) {
    const detail = "the folder does not exist. Use [] to manage no apps";
    throw new ConfigError("configuration", [{ path: "apps", value: folder, detail }]);
  }
  return listFolders(reading.root, folder).flatMap(
    (namespace) =>
      reading.errors.collect(() =>
        readNamespaceFolder(reading, join(folder, namespace), namespace, earlier),
      ) ?? [],
  );
}

function readNamespaceFolder(
  reading: Reading,
  folder: string,
  namespace: string,
  earlier: readonly string[],
): Declaration[] {
  assertNamedLike(folder, namespace, "namespace");
  const collect = (read: () => Declaration[]) => reading.errors.collect(read) ?? [];
  const readReleaseFolder = (name: string) => {
    const location = { folder: join(folder, name), namespace, name };
    const placement = { namespace, release: releaseKeyOf(location) };
    return [
      ...collect(() => readRelease(reading, location, earlier)),
      ...collect(() => readManifests(reading, join(location.folder, "after"), placement)),
    ];
  };
  return [
    ...collect(() => [readNamespaceFile(reading.root, join(folder, "namespace.yaml"), namespace)]),
    ...collect(() => readManifests(reading, join(folder, "manifests"), { namespace })),
    ...listFolders(reading.root, folder)
      .filter((name) => name !== "manifests")
      .flatMap(readReleaseFolder),
  ];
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

function readNamespaceFile(root: string, file: string, name: string): Declaration {
  const { metadata } = parseWith(namespaceSchema, readPlainYaml(root, file), file);
  // Flux repositories often write "_" as a placeholder, which kustomize replaces.
  if (metadata?.name !== undefined && ![name, "_"].includes(metadata.name)) {
    const detail = `differs from the folder's name, ${name}`;
    throw new ConfigError(file, [{ path: "metadata.name", value: metadata.name, detail }]);
  }
  const problems = findPulumiAnnotations(metadata?.annotations);
  if (problems.length > 0) throw new ConfigError(file, problems);
  return { type: "namespace", name, labels: metadata?.labels, annotations: metadata?.annotations };
}
