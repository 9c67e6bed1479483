import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { z } from "zod";
import { ConfigError, didYouMean, Errors, type Problem, parseWith } from "./errors.ts";
import {
  isReference,
  type Reference,
  referencesIn,
  type Values,
  withoutSopsMetadata,
} from "./secrets.ts";
import { isMapping, parseDocuments, parseYaml } from "./yaml.ts";

/**
 * What runs in the cluster, by its place below a folder of apps:
 *   <namespace>/namespace.yaml        labels and annotations of the namespace
 *   <namespace>/manifests/*.yaml      objects that are applied before all releases
 *   <namespace>/<release>/            release.yaml and values.yaml of a Helm release
 *   <namespace>/<release>/after/*.yaml  objects that are applied once the release is ready
 */

/** `release.yaml`. */
export const releaseSchema = z.strictObject({
  chart: z.string().regex(/^[a-z0-9][a-z0-9._-]*$/, {
    error: "expected the chart's name alone; where it is kept is the repository",
  }),
  version: z.string().regex(/^v?\d+\.\d+\.\d+([-+][0-9A-Za-z.+-]+)?$/, {
    error: "expected one exact version, for example 1.20.1: a range would move by itself",
  }),
  repository: z
    .string()
    .regex(/^(https?|oci):\/\/[^@\s]+[^/@\s]$/, {
      error: "expected https://… or oci://… without a slash at its end",
    })
    .describe(
      "The chart repository: https://… with an index.yaml, or oci://… above the chart's name",
    ),
  digest: z
    .string()
    .regex(/^sha256:[0-9a-f]{64}$/, { error: "expected sha256: and 64 hexadecimal digits" })
    .optional()
    .describe("SHA-256 of the chart archive; one that has another is refused"),
  lifecycle: z
    .enum(["managed", "bootstrap"])
    .describe("managed: changes here are rolled out. bootstrap: installed once, then left to Flux"),
  cni: z
    .boolean()
    .default(false)
    .describe(
      "This release brings the cluster's network. Nodes become ready by it, and all other releases wait for them",
    ),
  after: z
    .array(
      z.string().regex(/^[a-z0-9-]+\/[a-z0-9-]+$/, { error: "expected <namespace>/<release>" }),
    )
    .default([])
    .describe("Releases that are to be ready before this one"),
  timeout: z
    .int()
    .min(1)
    .optional()
    .describe("For how many seconds an install or upgrade may take; Helm's own limit is 300"),
});

export interface Release extends z.output<typeof releaseSchema> {
  namespace: string;
  name: string;
  /** Where its files are. */
  folder: string;
  values: Record<string, unknown>;
}

export interface Namespace {
  name: string;
  labels: Record<string, string>;
  annotations: Record<string, string>;
}

/** An object for the Kubernetes API. */
export interface KubernetesObject {
  apiVersion: string;
  kind: string;
  metadata: {
    name: string;
    namespace?: string;
    labels?: Record<string, string>;
    annotations?: Record<string, string>;
  };
  [field: string]: unknown;
}

/** Objects of one folder; those of a release's after/ name the release. */
export interface Manifests {
  release?: string;
  objects: KubernetesObject[];
}

export interface Apps {
  namespaces: Namespace[];
  /** In an order in which each comes after those that it waits for, the network first. */
  releases: Release[];
  manifests: Manifests[];
  /** The file and line of each object in them. */
  places: Map<KubernetesObject, string>;
  /** To the values of Secrets in manifests. */
  references: Reference[];
}

/** `<namespace>/<release>`. */
export const keyOf = ({ namespace, name }: Pick<Release, "namespace" | "name">) =>
  `${namespace}/${name}`;

/** Reads folders of apps, each of which adds to those before it. Throws with everything that is wrong. */
export function readApps(root: string, places: string | readonly string[]): Apps {
  const errors = new Errors();
  const apps: Apps = {
    namespaces: [],
    releases: [],
    manifests: [],
    places: new Map(),
    references: [],
  };
  for (const place of [places].flat()) {
    if (!existsSync(join(root, place)))
      throw new ConfigError("configuration", [
        {
          path: "apps",
          value: place,
          repair: "there is no such folder. A stack without any has phoebe:apps: []",
        },
      ]);
    for (const namespace of foldersIn(root, place)) {
      const folder = join(place, namespace);
      errors.read(() => readNamespace(root, folder, namespace, apps));
      errors.read(() => readManifests(root, join(folder, "manifests"), namespace, undefined, apps));
      for (const name of foldersIn(root, folder).filter((each) => each !== "manifests")) {
        errors.read(() => readRelease(root, join(folder, name), namespace, name, apps));
        errors.read(() =>
          readManifests(root, join(folder, name, "after"), namespace, `${namespace}/${name}`, apps),
        );
      }
    }
  }
  errors.throwIfAny();
  checkDuplicates(apps);
  return { ...apps, releases: inOrder(apps.releases) };
}

function foldersIn(root: string, folder: string): string[] {
  return readdirSync(join(root, folder), { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && !entry.name.startsWith("."))
    .map(({ name }) => name)
    .sort();
}

const texts = z
  .record(z.string(), z.string({ error: "expected a text; put it in quotes" }))
  .nullish();
const namespaceSchema = z.strictObject({
  apiVersion: z.literal("v1").optional(),
  kind: z
    .literal("Namespace", { error: "expected Namespace; other objects stand in manifests/" })
    .optional(),
  metadata: z
    .strictObject({ name: z.string().optional(), labels: texts, annotations: texts })
    .nullish(),
});

/** Every folder is a namespace, which its namespace.yaml may give labels and annotations. */
function readNamespace(root: string, folder: string, name: string, { namespaces }: Apps): void {
  const file = join(folder, "namespace.yaml");
  const content = existsSync(join(root, file))
    ? parseYaml(file, plainText(root, file), { kubernetes: true })
    : {};
  const { metadata } = parseWith(namespaceSchema, content ?? {}, file);
  if (metadata?.name !== undefined && metadata.name !== name) {
    throw new ConfigError(file, [
      {
        path: "metadata.name",
        value: metadata.name,
        repair: `differs from the folder's name, ${name}`,
      },
    ]);
  }
  const known = namespaces.find((namespace) => namespace.name === name);
  if (!known)
    namespaces.push({
      name,
      labels: metadata?.labels ?? {},
      annotations: metadata?.annotations ?? {},
    });
  else
    Object.assign(known, {
      labels: { ...known.labels, ...metadata?.labels },
      annotations: { ...known.annotations, ...metadata?.annotations },
    });
}

function readRelease(
  root: string,
  folder: string,
  namespace: string,
  name: string,
  { releases }: Apps,
): void {
  // A further folder may add after/ to a release that is declared before.
  if (
    !existsSync(join(root, folder, "release.yaml")) &&
    releases.some((release) => keyOf(release) === `${namespace}/${name}`)
  )
    return;
  const [file, valuesFile] = [join(folder, "release.yaml"), join(folder, "values.yaml")];
  if (!existsSync(join(root, file))) {
    throw new ConfigError(folder, [
      { path: "release.yaml", repair: "is missing; a folder below a namespace is a Helm release" },
    ]);
  }
  const release = parseWith(
    releaseSchema,
    parseYaml(file, plainText(root, file), { kubernetes: true }) ?? {},
    file,
  );
  const values = existsSync(join(root, valuesFile))
    ? (parseYaml(valuesFile, plainText(root, valuesFile), { kubernetes: true }) ?? {})
    : {};
  if (!isMapping(values))
    throw new ConfigError(valuesFile, [{ path: "the file", repair: "expected a mapping" }]);
  releases.push({ ...release, namespace, name, folder, values });
}

/** The text of a file in which no reference is filled in: a chart's values, for one, are shown in previews. */
function plainText(root: string, file: string): string {
  const text = readFileSync(join(root, file), "utf8");
  const problems = referencesIn(file, text).map(({ where }) => ({
    path: where,
    repair:
      "secrets are not filled in here. Keep the value in a Secret, in stringData of a file in manifests/, and name that Secret here",
  }));
  if (problems.length > 0) throw new ConfigError(file, problems);
  return text;
}

function readManifests(
  root: string,
  folder: string,
  namespace: string,
  release: string | undefined,
  apps: Apps,
): void {
  if (!existsSync(join(root, folder))) return;
  const errors = new Errors();
  const files = readdirSync(join(root, folder), { recursive: true, encoding: "utf8" }).filter(
    (file) => /\.ya?ml$/.test(file),
  );
  const objects = files.sort().flatMap((name) => {
    const file = join(folder, name);
    const text = withoutSopsMetadata(readFileSync(join(root, file), "utf8"));
    return (
      errors.read(() => {
        apps.references.push(...referencesIn(file, text));
        // What is commented out says nothing.
        const documents = parseDocuments(file, text, { kubernetes: true }).filter(
          ({ content }) => content !== null && content !== undefined,
        );
        return documents.map(({ line, content }) => {
          const object = placed(`${file}:${line}`, content, namespace);
          apps.places.set(object, `${file}:${line}`);
          return object;
        });
      }) ?? []
    );
  });
  errors.throwIfAny();
  if (objects.length > 0) apps.manifests.push({ release, objects });
}

/** An object in its folder's namespace. Of a custom resource the API server knows whether it has one, and drops it if not. */
function placed(where: string, content: unknown, namespace: string): KubernetesObject {
  const refuse = (path: string, repair: string): never => {
    throw new ConfigError(where, [{ path, repair }]);
  };
  if (!isMapping(content))
    return refuse(
      "the document",
      "is not a Kubernetes object, which has apiVersion, kind and metadata",
    );
  const { apiVersion, kind, metadata } = content;
  if (typeof apiVersion !== "string" || !/^([a-z0-9.-]+\/)?v\d/.test(apiVersion))
    return refuse("apiVersion", "expected a version such as v1 or apps/v1");
  if (typeof kind !== "string" || kind === "List")
    return refuse("kind", "expected the kind of one object");
  if (kind === "Namespace")
    return refuse("kind", "a namespace is a folder of its own; its namespace.yaml adds labels");
  if (!isMapping(metadata) || typeof metadata.name !== "string")
    return refuse("metadata.name", "is missing: by it the next run finds the object again");
  const { stringData: _, data, ...others } = content;
  if (JSON.stringify(kind === "Secret" ? [data, others] : content).includes('"op://'))
    refuse("op://", "is filled in only in stringData of a Secret");
  if (JSON.stringify(kind === "Secret" ? others : content).includes('"ENC[AES256_GCM,'))
    refuse("ENC[…]", "is decrypted only in data and stringData of a Secret");
  const object = content as KubernetesObject;
  const isOwn = ownGroups.test(apiVersion);
  if (isOwn && clusterKinds.test(kind)) return object;
  if (isOwn && metadata.namespace !== undefined && metadata.namespace !== namespace) {
    refuse(
      "metadata.namespace",
      `differs from its folder's, ${namespace}: move the file, or remove the line`,
    );
  }
  return { ...object, metadata: { namespace, ...object.metadata } };
}

/** Kubernetes's own groups. Others end with k8s.io too, such as gateway.networking.k8s.io and cluster.x-k8s.io. */
const ownGroups =
  /^((apps|autoscaling|batch|policy|(((flowcontrol|internal)\.apiserver|rbac\.authorization|[a-z]+)\.k8s\.io))\/)?v\d/;

/** Kubernetes's own kinds that live in no namespace. */
const clusterKinds =
  /^(APIService|Cluster.*|CSI(Driver|Node)|CertificateSigningRequest|CustomResourceDefinition|DeviceTaintRule|FlowSchema|IPAddress|Node|PersistentVolume|PriorityLevelConfiguration|ResourceSlice|ServiceCIDR|VolumeAttachment|.*(AdmissionPolicy|AdmissionPolicyBinding|WebhookConfiguration|[a-z]Class))$/;

/** By what Kubernetes tells objects apart; the version of the API group is no part of it. */
export function identityOf({ apiVersion, kind, metadata }: KubernetesObject): string {
  const group = apiVersion.includes("/") ? `.${apiVersion.split("/")[0]}` : "";
  return [`${kind}${group}`, metadata.namespace, metadata.name].filter(Boolean).join("/");
}

function checkDuplicates({ releases, manifests }: Apps): void {
  const names = [
    ...releases.map((release) => `the release ${keyOf(release)}`),
    ...manifests.flatMap(({ objects }) => objects.map(identityOf)),
  ];
  const twice = names.filter((name, index) => names.indexOf(name) < index);
  if (twice.length > 0)
    throw new ConfigError(
      "apps",
      [...new Set(twice)].map((path) => ({ path, repair: "is declared twice; remove one" })),
    );
}

/** Sorts releases by `after`. One of them can be the network plugin. */
function inOrder(releases: readonly Release[]): Release[] {
  const byKey = new Map(releases.map((release) => [keyOf(release), release]));
  const keys = [...byKey.keys()].sort();
  const networks = releases.filter(({ cni }) => cni);
  const problems: Problem[] = releases.flatMap((release) =>
    release.after
      .filter((other) => !byKey.has(other))
      .map((other) => ({
        path: `${keyOf(release)}/release.yaml: after`,
        value: other,
        repair: `is no release of this stack${didYouMean(other, keys)}`,
      })),
  );
  if (networks.length > 1)
    problems.push({
      path: "release.yaml: cni",
      repair: `one release brings the network, and here it is ${networks.map(keyOf).join(" and ")}`,
    });
  if (problems.length > 0) throw new ConfigError("apps", problems);
  const ordered: Release[] = [];
  const add = (key: string, waiting: readonly string[]) => {
    const release = byKey.get(key) as Release;
    if (ordered.includes(release)) return;
    if (waiting.includes(key))
      throw new ConfigError("apps", [
        {
          path: `${key}/release.yaml: after`,
          repair: `waits for itself: ${[...waiting, key].join(" → ")}`,
        },
      ]);
    for (const other of release.after) add(other, [...waiting, key]);
    ordered.push(release);
  };
  for (const key of [...networks.map(keyOf), ...keys]) add(key, []);
  return ordered;
}

/** The manifests with each reference's value in its place. */
export function fillManifests(manifests: readonly Manifests[], values: Values): Manifests[] {
  const fill = (object: KubernetesObject): KubernetesObject => {
    const filled = (["data", "stringData"] as const).map((field) => {
      const texts = object[field];
      if (!isMapping(texts)) return {};
      const entries = Object.entries(texts).map(([key, value]) => [
        key,
        isReference(value) ? values.get(value) : value,
      ]);
      return { [field]: Object.fromEntries(entries) };
    });
    return Object.assign({}, object, ...filled);
  };
  return manifests.map((folder) => ({ ...folder, objects: folder.objects.map(fill) }));
}
