/**
 * Compares the fields that phoebe has decided on with the API types of Flux and the Flux Operator.
 * It needs Go, but no lab, and compiles nothing. With FLUX_SCHEMA=latest, it reads the newest modules.
 *
 * @see CONTRIBUTING.md#support-a-new-minor-version
 */
import { globSync, mkdtempDisposableSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { execa } from "execa";
import { beforeAll, describe, expect, test } from "vitest";
import { ensureGo } from "../../lab/install-tools.ts";
import { chartFields, type Fields } from "../../lib/config/apps/flux/chart-fields.ts";

/** The modules of Flux 2.10, each with its checksum as in a go.sum, and its package of types. */
const modules = {
  helm: {
    module: "github.com/fluxcd/helm-controller/api@v1.7.4",
    sum: "h1:zW3jHccPdS0IPyAoywwRuXC0tzOZvVdEJxJPOUyCnns=",
    folder: "v2",
  },
  sourcev1: {
    module: "github.com/fluxcd/source-controller/api@v1.10.4",
    sum: "h1:n77WhHygdO1mf8+wIcbvMM0BQc3gcKz5qTBjU10VwXA=",
    folder: "v1",
  },
  kustomizev1: {
    module: "github.com/fluxcd/kustomize-controller/api@v1.10.4",
    sum: "h1:lLvxWF1+8HV39vH11nxOxxR4hQ6uuNGqeAUy7iI8/ls=",
    folder: "v1",
  },
  watcher: {
    module: "github.com/fluxcd/source-watcher/api/v2@v2.3.3",
    sum: "h1:wTAdPOO0xiMbo2PgB7NiJJELdeUxqnjz5gT8hY6Y9gM=",
    folder: "v1beta1",
  },
  operator: {
    module: "github.com/controlplaneio-fluxcd/flux-operator@v0.66.0",
    sum: "h1:oK5Yyi3lP2r7926fiyVhALrZr/I0aHcJu4GrlqzeZFo=",
    folder: "api/v1",
  },
  meta: {
    module: "github.com/fluxcd/pkg/apis/meta@v1.41.0",
    sum: "h1:6bw41pgBmMDWJHLk7mrz9p/Q333CXsh/+ulMErM5/oU=",
    folder: ".",
  },
};

const words = (text: string) => text.trim().split(/\s+/);

/**
 * The fields of each kind's `spec`, by `<package>.<kind>`. A field is read if lib/config/apps/flux/
 * or lib/setup/ follows it, refuses it, warns of it, or passes it to kustomize. A harmless one
 * does not change what a first installation gets.
 */
const kinds: Record<string, Fields> = {
  "sourcev1.OCIRepository": chartFields.OCIRepository,
  "sourcev1.HelmRepository": chartFields.HelmRepository,
  "sourcev1.HelmChart": chartFields.HelmChart,
  "helm.HelmRelease": {
    read: [
      ...chartFields.HelmRelease.read,
      ...words(`
        kubeConfig releaseName targetNamespace storageNamespace timeout values postRenderers
        valuesFrom.kind valuesFrom.name valuesFrom.valuesKey valuesFrom.targetPath
        valuesFrom.optional install.timeout install.disableWait install.disableHooks
        install.disableSchemaValidation install.skipCRDs install.crds`),
    ],
    harmless: [
      ...chartFields.HelmRelease.harmless,
      // When and as whom Flux acts, and what it does once the release exists.
      ...words(`
        interval suspend dependsOn serviceAccountName persistentClient maxHistory driftDetection
        upgrade test rollback uninstall commonMetadata waitStrategy healthCheckExprs`),
      // How Flux installs the same objects.
      ...words(`
        install.strategy install.remediation install.disableTakeOwnership install.replace
        install.disableWaitForJobs install.disableOpenAPIValidation install.createNamespace
        install.serverSideApply`),
      // These only modify postRenderers and targetPath.
      ...words("postRenderStrategy valuesFrom.literal"),
    ],
  },
  "kustomizev1.Kustomization": {
    read: words(`
      path kubeConfig targetNamespace namePrefix nameSuffix patches images components
      ignoreMissingComponents sourceRef.kind sourceRef.name sourceRef.namespace decryption.secretRef
      postBuild.substitute postBuild.substituteStrategy postBuild.substituteFrom.kind
      postBuild.substituteFrom.name postBuild.substituteFrom.optional`),
    harmless: [
      // When and as whom Flux applies, and how it judges the result.
      ...words(`
        interval retryInterval timeout suspend dependsOn serviceAccountName prune deletionPolicy
        force wait healthChecks healthCheckExprs ignore sourceRef.apiVersion decryption.provider
        decryption.serviceAccountName`),
      // Labels and annotations, which Flux adds when it takes an object over.
      ...words("commonMetadata buildMetadata"),
    ],
  },
  "watcher.ArtifactGenerator": {
    read: words(`
      pathPattern sources.alias sources.kind sources.name artifacts.name artifacts.namespace
      artifacts.copy.from artifacts.copy.to artifacts.copy.exclude artifacts.copy.strategy
      artifacts.copy.optional`),
    // None of these changes an artifact's files.
    harmless: words(`
      commonMetadata serviceAccountName managedNamespaces sources.namespace artifacts.inputsFrom
      artifacts.revision artifacts.originRevision`),
  },
  "operator.FluxInstance": {
    read: words("sync.name sync.kind sync.path sync.pullSecret kustomize.patches"),
    // The checkout stands for the source. The other fields configure the controllers.
    harmless: words(`
      sync.url sync.ref sync.interval sync.provider distribution components commonMetadata cluster
      sharding storage spiffe wait migrateResources`),
  },
};

/** The Go source of each package, by the name under which the others import it. */
const sources = new Map<string, string>();

beforeAll(async () => {
  await ensureGo();
  const isLatest = process.env.FLUX_SCHEMA === "latest";
  // Outside a module, Go fetches none of the dependencies.
  using empty = mkdtempDisposableSync(join(tmpdir(), "flux-schema-"));
  const options = { cwd: empty.path, env: { GOWORK: "off" } };
  for (const [name, { module, sum, folder }] of Object.entries(modules)) {
    const wanted = isLatest ? module.replace(/@.*/, "@latest") : module;
    const { stdout } = await execa("go", ["mod", "download", "-json", wanted], options);
    const { Dir, Sum } = JSON.parse(stdout);
    if (!isLatest) expect(Sum, `the checksum of ${module}`).toBe(sum);
    const files = globSync("*.go", { cwd: join(Dir, folder) });
    sources.set(name, files.map((file) => readFileSync(join(Dir, folder, file), "utf8")).join(""));
  }
}, 600_000);

/** Returns the source between the braces of the struct `<package>.<type>`. */
function bodyOf(type: string): string {
  const [owner = "", name] = type.split(".");
  const pattern = new RegExp(`^type ${name} struct \\{$(.*?)^\\}`, "ms");
  return pattern.exec(sources.get(owner) ?? "")?.[1] ?? "";
}

/** Returns the dotted JSON paths of the leaves of `<package>.<type>`. Other types have none. */
function pathsIn(type: string): string[] {
  const [owner = "", name] = type.split(".");
  const source = sources.get(owner) ?? "";
  const qualify = (other: string) => (other.includes(".") ? other : `${owner}.${other}`);
  const alias = new RegExp(`^type ${name} = (\\S+)`, "m").exec(source)?.[1];
  if (alias) return pathsIn(qualify(alias));
  return [...bodyOf(type).matchAll(/^\t[^/\n]*?([\w.]+) +`json:"(\w*)/gm)].flatMap(
    ([, fieldType = "", key]) => {
      const inner = pathsIn(qualify(fieldType));
      // The fields of an embedded type belong to its parent, so an unknown type must not pass.
      if (!key) return inner.length > 0 ? inner : [`<${fieldType}>`];
      return inner.length > 0 ? inner.map((path) => `${key}.${path}`) : [key];
    },
  );
}

const covers = (field: string, path: string) => path === field || path.startsWith(`${field}.`);

describe.each(Object.entries(kinds))("%s", (kind, { read, harmless }) => {
  test("has no field that is neither read nor harmless", () => {
    const isListed = (path: string) => [...read, ...harmless].some((field) => covers(field, path));
    expect(pathsIn(`${kind}Spec`).filter((path) => !isListed(path))).toEqual([]);
  });

  test("has each field that is read", () => {
    const paths = pathsIn(`${kind}Spec`);
    expect(read.filter((field) => !paths.some((path) => covers(field, path)))).toEqual([]);
  });
});

test.each([
  ["helm.HelmChartTemplate", "Kind", "HelmChart OCIRepository"],
  ["helm.CrossNamespaceSourceReference", "Kind", "ExternalArtifact HelmChart OCIRepository"],
  ["helm.CrossNamespaceObjectReference", "Kind", "Bucket GitRepository HelmRepository"],
  [
    "kustomizev1.CrossNamespaceSourceReference",
    "Kind",
    "Bucket ExternalArtifact GitRepository OCIRepository",
  ],
  ["watcher.CopyOperation", "Strategy", "Extract Merge Overwrite"],
  ["operator.Sync", "Kind", "Bucket GitRepository OCIRepository"],
])("%s.%s has only the values that phoebe knows", (type, field, known) => {
  const pattern = new RegExp(`Enum:?=(\\S+)\\n(\\t//.*\\n)*\\t${field} `);
  const values = pattern.exec(bodyOf(type));
  expect(values?.[1]?.split(";").sort()).toEqual(words(known));
});
