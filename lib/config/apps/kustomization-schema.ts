/**
 * The keys that may be passed to kustomize. Every mapping in which kustomize looks for a path is
 * strict, and each path becomes a {@link PathEntry}. Other values are left for kustomize to check.
 *
 * @see https://github.com/kubernetes-sigs/kustomize/blob/api/v0.21.1/api/types/kustomization.go
 */
import { z } from "zod";
import { parseWith } from "../../util/config-error.ts";
import { locate, type SourceDocument } from "./documents.ts";

/**
 * - `file`: data, in which kustomize follows no path.
 * - `include`: such a file, or the folder of another kustomization.
 * - `source`: a generator's `[<key>=]<file>`.
 * - `patch`: a patch, inline or in a file.
 * - `plugin`: the configs of built-in plugins, inline, in a file, or built from a folder.
 */
type Role = "file" | "include" | "source" | "patch" | "plugin";

/** A string with which a kustomization makes kustomize read something. */
export class PathEntry {
  readonly role: Role;
  /** The key under which it is written, for messages. */
  readonly key: string;
  readonly text: string;

  constructor(role: Role, key: string, text: string) {
    this.role = role;
    this.key = key;
    this.text = text;
  }
}

const path = (role: Role, key: string) =>
  z.string().transform((text) => text && new PathEntry(role, key, text));
const listOf = (item: z.ZodType) => z.array(item).nullish();
const paths = (role: Role, key: string) => listOf(path(role, key));
const data = (...keys: string[]) =>
  Object.fromEntries(keys.map((key) => [key, z.unknown().optional()]));

const patchKeys = { path: path("file", "path").nullish(), ...data("patch", "target", "options") };
const generatorKeys = {
  files: paths("source", "files"),
  envs: paths("file", "envs"),
  env: path("file", "env").nullish(),
  ...data("name", "namespace", "behavior", "literals", "options", "type"),
};
const replacements = listOf(
  z.strictObject({ path: patchKeys.path, ...data("source", "sourceValue", "targets") }),
);
const noHelm = z.never({ error: "is not supported. Declare the chart in a release.yaml" });

const kustomizationSchema = z.strictObject({
  resources: paths("include", "resources"),
  bases: paths("include", "bases"),
  components: paths("include", "components"),
  crds: paths("file", "crds"),
  configurations: paths("file", "configurations"),
  openapi: z.strictObject({ path: patchKeys.path, ...data("version") }).nullish(),
  patches: listOf(z.strictObject(patchKeys)),
  patchesJson6902: listOf(z.strictObject(patchKeys)),
  patchesStrategicMerge: paths("patch", "patchesStrategicMerge"),
  replacements,
  configMapGenerator: listOf(z.strictObject(generatorKeys)),
  secretGenerator: listOf(z.strictObject(generatorKeys)),
  generators: paths("plugin", "generators"),
  transformers: paths("plugin", "transformers"),
  validators: paths("plugin", "validators"),
  helmCharts: noHelm.optional(),
  // The other options annotate objects with their files, which kustomize knows by other names.
  buildMetadata: listOf(z.literal("managedByLabel")),
  ...data("apiVersion", "kind", "metadata", "namespace", "namePrefix", "nameSuffix"),
  ...data("labels", "commonLabels", "commonAnnotations", "generatorOptions"),
  ...data("images", "imageTags", "replicas", "vars", "sortOptions"),
});

/**
 * A key has the same meaning in every plugin that has it, so one schema covers them all.
 *
 * @see https://github.com/kubernetes-sigs/kustomize/tree/api/v0.21.1/api/internal/builtins
 */
const pluginSchema = z.strictObject({
  apiVersion: z.literal("builtin", { error: "expected builtin; other plugins run programs" }),
  kind: z.enum([
    "AnnotationsTransformer",
    "ConfigMapGenerator",
    "ImageTagTransformer",
    "LabelTransformer",
    "NamespaceTransformer",
    "PatchJson6902Transformer",
    "PatchStrategicMergeTransformer",
    "PatchTransformer",
    "PrefixSuffixTransformer",
    "PrefixTransformer",
    "ReplacementTransformer",
    "ReplicaCountTransformer",
    "SecretGenerator",
    "SuffixTransformer",
  ]),
  ...patchKeys,
  ...generatorKeys,
  paths: paths("patch", "paths"),
  replacements,
  ...data("metadata", "fieldSpecs", "annotations", "labels", "imageTag", "prefix", "suffix"),
  ...data("jsonOp", "patches", "replica", "unsetOnly", "setRoleBindingSubjects"),
});

/** @throws {ConfigError} Lists the keys that are unknown or malformed. */
export const parseKustomization = (document: SourceDocument) =>
  parseWith(kustomizationSchema, document.content, locate(document), { secret: true });

/** @throws {ConfigError} Unless the document configures a supported built-in plugin. */
export const parsePluginConfig = (document: SourceDocument): object =>
  parseWith(pluginSchema, document.content, locate(document), { secret: true });
