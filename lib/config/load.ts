/** Loads a stack in two stages: `readStack` works offline, and `openStack` adds the secrets. */

import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { basename, resolve } from "node:path";
import pMap from "p-map";
import { installsCni } from "../machine-config/addons.ts";
import { type Literals, literalsOf } from "../machine-config/literals.ts";
import { documentsIn } from "../machine-config/parse.ts";
import { findOutdatedSettings } from "../machine-config/talos-changes.ts";
import { ConfigError, ErrorCollector, type Problem } from "../util/config-error.ts";
import { attempt, UserError } from "../util/errors.ts";
import { isIgnored } from "../util/git.ts";
import {
  containsSecret,
  quotesAny,
  registerPublicValues,
  registerSecrets,
} from "../util/redact.ts";
import { stringsIn } from "../util/values.ts";
import { fetchCharts } from "./apps/charts.ts";
import { type Clash, leaveOutObjects, leaveOutReleases } from "./apps/leave-out.ts";
import { fillManifests } from "./apps/manifests.ts";
import { readApps } from "./apps/read.ts";
import type { Apps, KubernetesObject } from "./apps/types.ts";
import { identityOf } from "./apps/types.ts";
import { describeUnevaluated } from "./apps/unevaluated.ts";
import { withCheckName } from "./checks.ts";
import { clusterWarnings, parseCluster } from "./cluster.ts";
import { listLeaders } from "./follows.ts";
import { assertChecksCompile } from "./health-checks.ts";
import { checkTalosApps } from "./machines/addon-checks.ts";
import {
  checkCreatedFiles,
  checkEtcdFlags,
  checkInstallExtensions,
  checkKubeletSysctls,
  contradictionWarnings,
} from "./machines/boot-checks.ts";
import { factoryWarnings } from "./machines/factory-catalog.ts";
import { checkLayouts } from "./machines/layout-checks.ts";
import { installerWarnings } from "./machines/patch-checks.ts";
import { patchWarnings } from "./machines/patch-files.ts";
import { type Patch, readPatches } from "./machines/patches.ts";
import {
  checkRemovedApis,
  checkRemovedSettings,
  findApiRemoval,
  versionWarnings,
} from "./machines/removed-settings.ts";
import { fillConfig, renderDefaults, renderNodes } from "./machines/render.ts";
import { type DeclaredSchematic, installerImage, readSchematics } from "./machines/schematic.ts";
import { declaredTalosVersions, nodeVersionWarnings, talosVersionOf } from "./node-versions.ts";
import { schematicVariableWarnings, variableWarnings } from "./previous-tools.ts";
import { withProjectChecks } from "./project-checks.ts";
import type { Cluster, Node } from "./schema.ts";
import {
  assertBundleEncrypted,
  assertSecretsUnshared,
  type Bundle,
  checkValuesFiles,
  openSecrets,
  privateValuesOf,
  readSecretsFile,
} from "./secrets/bundle.ts";
import { findPrivateFiles } from "./secrets/plaintext-files.ts";
import {
  type Reference,
  referencesInPatch,
  type SecretsByReference,
} from "./secrets/references.ts";
import { type RepositoryTexts, repositoryTextsOf } from "./secrets/repository-texts.ts";
import { plainSecretsIn, privateSecretsIn, schematicSecretWarnings } from "./secrets/warnings.ts";

/** A node's entry, with its schematic and patches loaded. */
export interface DeclaredNode extends Omit<Node, "schematic"> {
  schematic: DeclaredSchematic;
  installerImage: string;
  patches: readonly Patch[];
}

/** A stack's validated settings and files. Secret references are not resolved. */
export interface Stack extends Omit<Cluster, "nodes" | "apps" | "schematic" | "patches">, Apps {
  nodes: DeclaredNode[];
  /** The machine configs without secrets, by hostname. */
  configs: ReadonlyMap<string, string>;
  warnings: string[];
}

/** A stack with its secrets resolved. Never print or store it. */
export interface OpenedStack extends Stack {
  bundle: Bundle;
  /** The machine configs with secrets, by hostname. */
  secretConfigs: ReadonlyMap<string, string>;
  /** What the user's files spell out of those configs, by hostname. A node may be absent. */
  literals?: ReadonlyMap<string, Literals>;
  /** What git has of the user's files. */
  repository?: RepositoryTexts;
  /** The secrets in the machine configs, for the output filters of other processes. */
  secretValues: readonly string[];
  /** Identifies the run that has opened the stack. Its steps get this ID in their approvals. */
  runId: string;
  /**
   * What ties an update to its preview, if the program passes values that the preview may not know.
   */
  boundInputs?: Readonly<Record<string, string>>;
}

const noAppsWarning: Problem = {
  path: "apps",
  detail:
    "is not set, so phoebe installs no CNI. Set it to a directory of apps, or to [] if the CNI " +
    "is installed another way",
};

/** Whether Talos installs a CNI: its own, or the one in an inline manifest. */
function hasTalosCni({ nodes }: Cluster, configs: ReadonlyMap<string, string>): boolean {
  const node = nodes.find(({ role }) => role === "controlplane");
  return installsCni(documentsIn(configs.get(node?.hostname ?? "") ?? ""));
}

/**
 * Reads and validates a stack, and renders its machine configs. It needs no network or secrets.
 *
 * @param root - The directory of Pulumi.yaml.
 * @param values - The stack's settings, without the `phoebe:` prefix.
 * @throws {UserError} Lists the problems in all of its files.
 */
export async function readStack(
  root: string,
  stackFile: string,
  values: Record<string, unknown>,
): Promise<Stack> {
  const cluster = parseCluster(withProjectChecks(root, values));
  const { schematics, images, patches, apps, configs, fileWarnings } = await readReferencedFiles(
    root,
    stackFile,
    cluster,
    values,
  );

  const nodes = cluster.nodes.map((node) => ({
    ...node,
    schematic: schematics.get(node.hostname) as DeclaredSchematic,
    installerImage: images.get(node.hostname) as string,
    patches: patches.get(node.hostname) ?? [],
  }));
  const problems = [
    ...clusterWarnings(cluster),
    ...nodeVersionWarnings(cluster),
    ...(values.apps === undefined && !hasTalosCni(cluster, configs) ? [noAppsWarning] : []),
    ...patchWarnings(root, cluster),
    ...searchPatches(patches, plainSecretsIn),
    ...searchPatches(patches, installerWarnings),
    ...searchPatches(patches, variableWarnings),
    ...schematicVariableWarnings(root, cluster),
    ...schematicSecretWarnings(schematics.values()),
    ...contradictionWarnings(cluster, configs, schematics),
    ...outdatedSettingWarnings(cluster, configs),
    ...versionWarnings(cluster.kubernetesVersion),
    ...fileWarnings,
  ];
  const warnings = problems.map(({ path, detail }) => `${path}: ${detail}`);
  return { ...cluster, ...apps, nodes, configs, warnings: [...warnings, ...apps.warnings] };
}

/**
 * Reads and checks every file that the settings name, and reports all problems together. A stack
 * uses no other files, so that it cannot inherit another stack's patches or secrets.
 */
async function readReferencedFiles(
  root: string,
  stackFile: string,
  cluster: Cluster,
  values: Record<string, unknown>,
) {
  const errors = new ErrorCollector();
  const schematics = errors.collect(() => readSchematics(root, cluster));
  const images = new Map(
    cluster.nodes.map((node) => [
      node.hostname,
      installerImage({ ...cluster, ...node }, schematics?.get(node.hostname) ?? { id: "" }),
    ]),
  );
  errors.collect(() => listLeaders(root, cluster.follows));
  const patches = errors.collect(() => readPatches(root, cluster, images));
  if (patches) registerSecrets(findPrivateSecrets(root, patches));
  const apps = errors.collect(() => readSupportedApps(root, cluster));
  const secretsWarnings = errors.collect(() => checkSecretsFile(root, cluster, values)) ?? [];
  errors.collect(() => assertBundleEncrypted(root, basename(stackFile), cluster.secrets));
  errors.collect(() => assertSecretsUnshared(root, basename(stackFile), cluster.secrets));

  // A check is skipped if its input failed to load.
  const references = patches && errors.collect(() => searchPatches(patches, referencesInPatch));
  const allReferences = [...(references ?? []), ...(apps?.references ?? [])];
  errors.collect(() => secretsWarnings.push(...checkValuesFiles(root, cluster, allReferences)));
  // The CEL library, if it is needed, loads while talosctl renders the configs.
  const compiling = errors.collectAsync(assertChecksCompile(cluster.healthChecks));
  const rendered = references && (await errors.collectAsync(renderNodes(cluster, patches)));
  const configs = rendered?.configs;
  await compiling;
  const clashes: Clash[] = [];
  if (configs && patches) {
    errors.collect(() => checkRemovedSettings(cluster.kubernetesVersion, configs, patches));
    errors.collect(() => checkCreatedFiles(configs, patches));
    errors.collect(() => checkKubeletSysctls(configs, patches));
    errors.collect(() => checkEtcdFlags(cluster, configs, patches));
    errors.collect(() => checkInstallExtensions(cluster, configs, patches));
    if (apps)
      errors.collect(() =>
        clashes.push(...checkTalosApps(cluster, configs, patches, apps.releases)),
      );
  }
  const layoutWarnings = (configs && errors.collect(() => checkLayouts(cluster, configs))) ?? [];
  if (apps) errors.collect(() => checkRemovedApis(cluster.kubernetesVersion, apps.locations));
  errors.throwIfAny();
  if (!schematics || !patches || !apps || !rendered)
    throw new Error("a file failed to load without reporting an error");
  const fileWarnings = [...rendered.warnings, ...layoutWarnings, ...secretsWarnings];
  const checked = withWarningSince(apps, leaveOutReleases(apps, clashes));
  return { schematics, images, patches, apps: checked, configs: rendered.configs, fileWarnings };
}

/** Reads the apps, without those objects of Flux's files whose API Kubernetes has removed. */
function readSupportedApps(root: string, { apps, kubernetesVersion }: Cluster): Apps {
  const all = readApps(root, apps);
  const findRemoval = (object: KubernetesObject) => findApiRemoval(object, kubernetesVersion);
  return withWarningSince(all, leaveOutObjects(all, findRemoval));
}

/** Warns of the parts that were left out of the apps since `before`. */
function withWarningSince<T extends Apps>(before: Apps, apps: T): T {
  const added = describeUnevaluated(apps.unevaluated.slice(before.unevaluated.length));
  return { ...apps, warnings: [...apps.warnings, ...added] };
}

/**
 * Validates the secrets file, and returns warnings. A missing file is only a warning if the
 * `secrets` setting is unset, as in a new stack, or if git ignores the file, as in a CI checkout.
 */
function checkSecretsFile(
  root: string,
  { secrets }: Cluster,
  values: Record<string, unknown>,
): Problem[] {
  if (typeof secrets !== "string") return [];
  if (!existsSync(resolve(root, secrets)) && (!values.secrets || isIgnored(root, secrets))) {
    const detail = "is not on this computer. It is needed to preview, change or access the cluster";
    return [{ path: secrets, detail }];
  }
  return readSecretsFile(root, secrets).warnings;
}

function outdatedSettingWarnings(
  cluster: Cluster,
  configs: ReadonlyMap<string, string>,
): Problem[] {
  const nodes = cluster.nodes.map((node) => ({
    hostname: node.hostname,
    talosVersion: talosVersionOf(cluster, node),
    config: configs.get(node.hostname) ?? "",
  }));
  return findOutdatedSettings(nodes).map(({ hostnames, detail }) => ({
    path: hostnames.join(", "),
    detail,
  }));
}

/** The options of `openStack`. */
export interface OpenOptions {
  /** Whether to fetch the charts and check the schematics. The default is true. */
  readonly charts?: boolean;
}

/**
 * Resolves the secrets, puts them into the machine configs and manifests, and fetches the charts.
 *
 * @throws {UserError} If a secret or a chart is unavailable or invalid.
 */
export async function openStack(
  root: string,
  stack: Stack,
  { charts = true }: OpenOptions = {},
): Promise<OpenedStack> {
  const patches = new Map(stack.nodes.map((node) => [node.hostname, node.patches]));
  const inPatches = searchPatches(patches, referencesInPatch);
  const names = stack.nodes.flatMap(({ hostname, address }) => [hostname, address]);
  registerPublicValues([stack.clusterName, new URL(stack.endpoint).hostname, ...names]);
  const [generated, { bundle, values, failure }, extensions] = await Promise.all([
    generatedTextOf(stack),
    openSecretsOf(root, stack, inPatches),
    charts ? checkSchematics(root, stack) : [],
    charts ? fetchCharts(root, stack, stack.releases) : undefined,
  ]);
  assertBundleNotInApps(stack, bundle);

  const referenced = inPatches.flatMap(({ reference }) => values.get(reference) ?? []);
  const secrets = [...privateValuesOf(bundle), ...referenced, ...findPrivateSecrets(root, patches)];
  const secretConfigs = await fillConfigs(stack, bundle, values);
  const findCause = (object: KubernetesObject) => {
    const filled = attempt(() => fillManifests([{ objects: [object] }], values));
    return filled instanceof UserError ? (failure ?? filled).message : undefined;
  };
  const usable = withWarningSince(stack, leaveOutObjects(stack, findCause));
  return {
    ...usable,
    bundle,
    secretConfigs,
    literals: findLiterals(root, stack, secretConfigs),
    repository: repositoryTextsOf(root, generated),
    secretValues: [...new Set(secrets)].filter(containsSecret),
    manifests: fillManifests(usable.manifests, values),
    warnings: [...usable.warnings, ...extensions],
    runId: randomUUID(),
  };
}

/**
 * Opens the bundle, and resolves all references. If that only works without the references in Flux's
 * files, which may be encrypted for Flux alone, those get no values, and `failure` says why.
 */
async function openSecretsOf(root: string, stack: Stack, inPatches: readonly Reference[]) {
  const open = (references: readonly Reference[]) =>
    openSecrets(root, stack.secrets, [...inPatches, ...references], stack.secretValuesFile);
  try {
    return { ...(await open(stack.references)), failure: undefined };
  } catch (failure) {
    const texts = stringsIn(stack.manifests.filter(({ part }) => !part)).map((it) => it.trimEnd());
    const own = stack.references.filter(({ reference }) => texts.includes(reference.trimEnd()));
    if (!(failure instanceof UserError) || own.length === stack.references.length) throw failure;
    return { ...(await open(own)), failure };
  }
}

/** Whether two loads of a stack have read the same files and secrets. Their settings may differ. */
export function haveSameFiles(first: OpenedStack, second: OpenedStack): boolean {
  const contentOf = ({ bundle, secretValues, nodes, ...apps }: OpenedStack) =>
    JSON.stringify([
      bundle,
      secretValues,
      nodes.map(({ schematic, patches }) => [schematic, patches.filter((it) => !isGenerated(it))]),
      [apps.releases, apps.namespaces, apps.manifests, apps.healthChecks],
    ]);
  return contentOf(first) === contentOf(second);
}

/** Whether phoebe has generated a patch from the stack file. */
const isGenerated = (patch: Patch) => patch.forms !== undefined;

/**
 * Pulumi shows and stores Helm values, and objects other than Secrets, without phoebe's filter. A
 * link or a ConfigMap generator can put the plaintext secrets file there.
 */
function assertBundleNotInApps({ releases, manifests, namespaces }: Apps, bundle: Bundle): void {
  const objects = manifests
    .flatMap((group) => group.objects)
    .filter(({ kind }) => kind !== "Secret");
  const inputs = [
    ...releases.map(({ folder, values }) => [`the values of ${folder}`, values] as const),
    ...objects.map((object) => [identityOf(object), object] as const),
    ...namespaces.map((namespace) => [`Namespace/${namespace.name}`, namespace] as const),
  ];
  const secrets = privateValuesOf(bundle);
  if (!quotesAny(JSON.stringify(inputs), secrets)) return;
  const detail = "would show one of the cluster's secrets in previews. Only a Secret can hold one";
  const problems = inputs
    .filter(([, content]) => quotesAny(JSON.stringify(content), secrets))
    .map(([path]) => ({ path, detail }));
  throw new ConfigError(withCheckName("secret-in-apps", "apps"), problems);
}

/** Returns Talos's defaults, and the patches that phoebe derives from the stack file. */
async function generatedTextOf(stack: Stack): Promise<string> {
  const defaults = await renderDefaults({ ...stack, role: "controlplane" });
  const derived = stack.nodes.flatMap(({ role, patches }) => [role, patches[0]?.text]);
  return [JSON.stringify([...defaults.values()]), ...derived].join("\n");
}

/** Returns the machine configs with their secrets, by hostname. */
async function fillConfigs(
  { nodes, configs, platform }: Stack,
  bundle: Bundle,
  values: SecretsByReference,
) {
  const fill = async (node: DeclaredNode): Promise<[string, string]> => {
    const rendered = configs.get(node.hostname) ?? "";
    return [node.hostname, await fillConfig({ platform, ...node }, rendered, bundle, values)];
  };
  return new Map(await pMap(nodes, fill, { concurrency: 2 }));
}

/**
 * Returns the literals of each node's config, by hostname. A node that uses a patch which git
 * ignores has none, because talosctl may respell that patch's values, and merges them with others.
 */
function findLiterals(
  root: string,
  { nodes, configs }: Stack,
  secretConfigs: ReadonlyMap<string, string>,
): Map<string, Literals> {
  const files = nodes.flatMap(({ patches }) => patches.map(({ file }) => file));
  const privateFiles = findPrivateFiles(root, [...new Set(files)]);
  return new Map(
    nodes
      .filter(({ patches }) => !patches.some(({ file }) => privateFiles.includes(file)))
      .map(({ hostname }) => [
        hostname,
        literalsOf(configs.get(hostname) ?? "", secretConfigs.get(hostname) ?? ""),
      ]),
  );
}

/** Warns of extensions and overlays that Image Factory does not list for a node's Talos version. */
export async function checkSchematics(root: string, stack: Stack): Promise<string[]> {
  const warnings = declaredTalosVersions(stack).map((talosVersion) => {
    const nodes = stack.nodes.filter((node) => talosVersionOf(stack, node) === talosVersion);
    const schematics = new Map(nodes.map(({ schematic }) => [schematic.id, schematic]));
    return factoryWarnings(root, { ...stack, talosVersion }, [...schematics.values()]);
  });
  return (await Promise.all(warnings)).flat();
}

const findPrivateSecrets = (root: string, patches: ReadonlyMap<string, readonly Patch[]>) =>
  searchPatches(patches, (file, text) => privateSecretsIn(root, file, text));

/** Runs a search once per patch file, however many nodes use the file. */
function searchPatches<T>(
  patches: ReadonlyMap<string, readonly Patch[]>,
  find: (file: string, text: string) => T[],
): T[] {
  // The generated patch holds no secrets.
  const files = new Map(
    [...patches.values()]
      .flat()
      .filter((patch) => !isGenerated(patch))
      .map(({ file, text }) => [file, text]),
  );
  return [...files].flatMap(([file, text]) => find(file, text));
}
