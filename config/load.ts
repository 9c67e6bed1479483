import { existsSync } from "node:fs";
import { basename, join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { inParallel } from "../clients/process.ts";
import { type Apps, readApps } from "./apps.ts";
import { fetchCharts } from "./charts.ts";
import { clusterWarnings } from "./cluster-checks.ts";
import { Errors, type Problem } from "./errors.ts";
import { fillManifests } from "./manifests.ts";
import { declaredTalosVersions, nodeVersionWarnings, talosVersionOf } from "./node-versions.ts";
import { type Patch, patchWarnings, readPatches } from "./patches.ts";
import { checkObjects, checkSettings, versionWarnings } from "./removed.ts";
import { fillConfig, renderConfigs } from "./render.ts";
import { type Cluster, type Node, parseCluster } from "./schema.ts";
import { extensionWarnings, installerImage, readSchematics, type Schematic } from "./schematic.ts";
import {
  assertOwnSecrets,
  type Bundle,
  isElsewhere,
  openSecrets,
  plainSecretsIn,
  readSecretsFile,
  referencesIn,
} from "./secrets.ts";
import { checkTalosApps } from "./talos-apps.ts";
import { minorOf } from "./versions.ts";

/** A node with what its files say. */
export interface DeclaredNode extends Omit<Node, "schematic"> {
  schematic: Schematic;
  installerImage: string;
  patches: readonly Patch[];
}

/** All that an owner wrote about a cluster, read and checked. Nobody was asked, and no secret was opened. */
export interface Stack extends Omit<Cluster, "nodes" | "apps" | "schematic" | "patches">, Apps {
  nodes: DeclaredNode[];
  /** The machine configs without secrets, by hostname. */
  configs: ReadonlyMap<string, string>;
  warnings: string[];
}

/** The same with the cluster's secrets in their places, and the charts on this machine. */
export interface OpenedStack extends Stack {
  bundle: Bundle;
  /** The machine configs that nodes get. */
  secretConfigs: ReadonlyMap<string, string>;
  /** The values of the references in patches, for redaction. */
  secretValues: readonly string[];
}

const noAppsWarning: Problem = {
  path: "apps",
  repair:
    "is not set, so phoebe installs no CNI. Name a directory of apps, or set [] if the CNI is " +
    "installed another way",
};

/** Reads a stack. Throws with everything that is wrong in its files. */
export async function readStack(
  root: string,
  stackFile: string,
  values: Record<string, unknown>,
): Promise<Stack> {
  const cluster = parseCluster(values);
  const errors = new Errors();
  const schematics = errors.read(() => readSchematics(root, cluster));
  const images = new Map(
    cluster.nodes.map((node) => [
      node.hostname,
      installerImage({ ...cluster, ...node }, schematics?.get(node.hostname) ?? { id: "" }),
    ]),
  );
  const patches = errors.read(() => readPatches(root, cluster, images));
  const apps = errors.read(() => readApps(root, cluster.apps));
  const { secrets } = cluster;
  const withoutSecrets =
    typeof secrets === "string" &&
    (values.secrets ? isElsewhere(root, secrets) : !existsSync(join(root, secrets)));
  if (typeof secrets === "string" && !withoutSecrets)
    errors.read(() => readSecretsFile(root, secrets));
  errors.read(() => assertOwnSecrets(root, basename(stackFile), cluster.secrets));
  const references = patches && errors.read(() => inPatches(patches, referencesIn));
  const configs = references && (await errors.wait(renderConfigs(cluster, patches)));
  if (configs) errors.read(() => checkSettings(cluster.kubernetesVersion, configs, patches));
  if (configs && apps) errors.read(() => checkTalosApps(configs, patches, apps.releases));
  if (apps) errors.read(() => checkObjects(cluster.kubernetesVersion, apps.places));
  errors.throwIfAny();
  if (!schematics || !patches || !apps || !configs)
    throw new Error("what could not be read was not reported");
  const nodes = cluster.nodes.map((node) => ({
    ...node,
    schematic: schematics.get(node.hostname) as Schematic,
    installerImage: images.get(node.hostname) as string,
    patches: patches.get(node.hostname) ?? [],
  }));
  const problems = [
    ...clusterWarnings(cluster),
    ...nodeVersionWarnings(cluster),
    ...(values.apps === undefined ? [noAppsWarning] : []),
    ...patchWarnings(root, cluster),
    ...inPatches(patches, plainSecretsIn),
    ...kernelArgumentWarnings(cluster, configs),
    ...versionWarnings(cluster.kubernetesVersion),
    ...(withoutSecrets
      ? [
          {
            path: secrets,
            repair: "is not on this computer. Only pulumi up and preview need it",
          },
        ]
      : []),
  ];
  const warnings = problems.map(({ path, repair }) => `${path}: ${repair}`);
  return { ...cluster, ...apps, nodes, configs, warnings: [...warnings, ...apps.warnings] };
}

/** Newer contracts refuse these arguments by themselves. */
function kernelArgumentWarnings(
  { talosContract }: Cluster,
  configs: ReadonlyMap<string, string>,
): Problem[] {
  const losing = [...configs]
    .filter(([, config]) => /^ {8}extraKernelArgs:/m.test(config))
    .map(([hostname]) => hostname);
  if (losing.length === 0 || minorOf(talosContract) >= minorOf("v1.12")) return [];
  const repair =
    "is lost when Talos is upgraded. Before that, move it to customization.extraKernelArgs in the schematic, and set machine.install.grubUseUKICmdline to true";
  return [{ path: `machine.install.extraKernelArgs of ${losing.join(", ")}`, repair }];
}

export interface OpenOptions {
  /** Whether to fetch the charts and check the extensions. The default is true. */
  readonly charts?: boolean;
  /** Called as soon as the secrets are known, so that the cluster can be observed meanwhile. */
  readonly onSecrets?: (bundle: Bundle) => Promise<void>;
}

/** Opens the secrets, by one call to 1Password, and fetches the charts. */
export async function openStack(
  root: string,
  stack: Stack,
  { charts = true, onSecrets }: OpenOptions = {},
): Promise<OpenedStack> {
  const patches = new Map(stack.nodes.map((node) => [node.hostname, node.patches]));
  const [{ bundle, values }, extensions] = await Promise.all([
    openSecrets(
      root,
      stack.secrets,
      [...inPatches(patches, referencesIn), ...stack.references],
      stack.secretValuesFile,
    ),
    charts ? checkExtensions(root, stack) : [],
    charts ? fetchCharts(root, stack, stack.releases) : undefined,
  ]);
  await onSecrets?.(bundle);
  const filled = inParallel(stack.nodes, 2, async (node) => {
    // Parsing blocks the event loop, which requests that are under way need.
    await setImmediate();
    const rendered = stack.configs.get(node.hostname) ?? "";
    return [
      node.hostname,
      await fillConfig({ platform: stack.platform, ...node }, rendered, bundle, values),
    ] as const;
  });
  return {
    ...stack,
    bundle,
    secretConfigs: new Map(await filled),
    secretValues: inPatches(patches, referencesIn).flatMap(
      ({ reference }) => values.get(reference) ?? [],
    ),
    manifests: fillManifests(stack.manifests, values),
    warnings: [...stack.warnings, ...extensions],
  };
}

/** Each Talos version has its own list of extensions. */
async function checkExtensions(root: string, stack: Stack): Promise<string[]> {
  const warnings = declaredTalosVersions(stack).map((talosVersion) => {
    const nodes = stack.nodes.filter((node) => talosVersionOf(stack, node) === talosVersion);
    const schematics = new Map(nodes.map(({ schematic }) => [schematic.id, schematic]));
    return extensionWarnings(root, { ...stack, talosVersion }, schematics.values());
  });
  return (await Promise.all(warnings)).flat();
}

/** What is found in patches, each of which many nodes may have. */
function inPatches<T>(
  patches: ReadonlyMap<string, readonly Patch[]>,
  find: (file: string, text: string) => T[],
): T[] {
  // A base patch is generated, and holds no secret.
  const files = new Map(
    [...patches.values()]
      .flat()
      .filter(({ forms }) => !forms)
      .map(({ file, text }) => [file, text]),
  );
  return [...files].flatMap(([file, text]) => find(file, text));
}

export { readStackFile, stackFiles } from "./stack-config.ts";
