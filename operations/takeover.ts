import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { gunzipSync } from "node:zlib";
import { stringify } from "yaml";
import { inParallel } from "../clients/process.ts";
import { identityOf, type KubernetesObject, keyOf, type Release } from "../config/apps.ts";
import { kubernetesCredentials, talosCredentials } from "../config/certificates.ts";
import { chartFolder, chartPath, writeWhole } from "../config/charts.ts";
import type { OpenedStack } from "../config/load.ts";
import { secretName } from "../config/secrets.ts";
import { kubernetesPathProblem } from "../config/versions.ts";
import { controlPlaneOf } from "./inputs.ts";
import { findNode, Kubernetes } from "./kubernetes.ts";
import { unfinishedIn } from "./marks.ts";
import type { PlannedScript } from "./plan.ts";
import type { ReconfigureInput } from "./reconfigure.ts";
import { describeMissing } from "./storage.ts";
import { Talos } from "./talos.ts";
import type { UpgradeKubernetesInput } from "./upgrade-kubernetes.ts";
import { Failure } from "./wait.ts";

/** What runs in the cluster already. What Pulumi's state does not know of it is imported, not made again. */
export interface Running {
  /** The control plane node whose API server answers; the first where none does. */
  readonly address: string;
  /** By `<namespace>/<release>`. */
  readonly releases: ReadonlySet<string>;
  /** The provider's IDs of objects that are made once and then left alone, by their identities. */
  readonly objects: ReadonlyMap<string, string>;
  readonly warnings: readonly string[];
  /** The hostnames of nodes that are in the cluster. */
  readonly nodes: ReadonlySet<string>;
  /** The marks of nodes at which an earlier run ended early, by hostname. */
  readonly unfinished: ReadonlyMap<string, string>;
  /** Whether every machine has said that it waits for its first configuration: then none has to wait for another. */
  readonly isNew?: boolean;
  /** In a preview: what the cluster's storage lacks. */
  readonly missingStorage?: string;
  /** In a preview: the machines of the owner's own program that are yet to be made. */
  readonly newMachines?: readonly string[];
  readonly kubernetesVersion?: string;
  /** Where no API server answered: asks again, once. Silence does not say that nothing runs. */
  readonly askAgain?: () => Promise<Running>;
}

/** Where Helm's own list of chart repositories is kept: the stack's, never the one of its owner. */
export const helmRepositories = (clusterName: string) => ({
  repositoryConfigPath: `${chartFolder(clusterName)}/repositories.yaml`,
  repositoryCache: "./",
});

export async function findRunning(
  root: string,
  stack: OpenedStack,
  isPreview: boolean,
): Promise<Running> {
  const addresses = controlPlaneOf(stack).map(({ address }) => address);
  const credentials = await kubernetesCredentials(stack.bundle);
  // The first that is ready, in their order: another one each time would be a change of the provider.
  const asked = addresses.map(async (address) => {
    const kubernetes = new Kubernetes(address, credentials);
    await kubernetes.get("/readyz", 2_000);
    return { address, kubernetes };
  });
  const [answer] = (await Promise.allSettled(asked)).flatMap((each) =>
    each.status === "fulfilled" ? [each.value] : [],
  );
  if (!answer) {
    let again: Promise<Running> | undefined;
    const askAgain = () => {
      again ??= findRunning(root, stack, isPreview);
      return again;
    };
    const isNew = !isPreview && (await areNew(stack));
    const nothing = {
      releases: new Set<string>(),
      objects: new Map(),
      warnings: [],
      nodes: new Set<string>(),
      unfinished: new Map(),
    };
    return { address: addresses[0] ?? "", ...nothing, isNew, askAgain };
  }
  const { address, kubernetes } = answer;
  const warnings: string[] = [];
  const [{ gitVersion }, nodes, missingStorage, records] = await Promise.all([
    kubernetes.get<{ gitVersion: string }>("/version"),
    kubernetes.nodes(),
    isPreview ? describeMissing(kubernetes) : "",
    Promise.all(
      stack.releases.map((release) => recordOf(kubernetes, release, isPreview, warnings)),
    ),
  ]);
  // Talos would be upgraded before Kubernetes refuses.
  const problem = kubernetesPathProblem(gitVersion, stack.kubernetesVersion);
  if (problem) throw new Failure(`${problem}.`);
  const running = stack.releases.flatMap((release, index) => {
    const record = records[index];
    if (!record) return [];
    const secret = secretValues(record.config, release.values);
    if (secret.length === 0) return [{ release, record }];
    warnings.push(
      `${keyOf(release)} runs with values that are not declared and look secret: ${secret.join(", ")}. It cannot be taken over, since each preview would show them: ` +
        "see docs/takeover.md#secrets-in-helm-values",
    );
    return [];
  });
  writeChartIndex(root, stack.clusterName, running);
  const once = stack.releases.filter(({ lifecycle }) => lifecycle === "bootstrap").map(keyOf);
  const objects = stack.manifests
    .filter(({ release }) => release && once.includes(release))
    .flatMap((folder) => folder.objects);
  const ids = await Promise.all(
    objects.map(async (object) => [identityOf(object), await idOf(kubernetes, object)] as const),
  );
  return {
    address,
    releases: new Set(running.map(({ release }) => keyOf(release))),
    objects: new Map(ids.flatMap(([identity, id]) => (id ? [[identity, id]] : []))),
    warnings,
    nodes: new Set(stack.nodes.flatMap((node) => (findNode(nodes, node) ? [node.hostname] : []))),
    unfinished: unfinishedIn(nodes),
    missingStorage,
    kubernetesVersion: gitVersion,
  };
}

/**
 * In a preview: a running node of which Pulumi has no record is asked what it has.
 * Where it does not answer, its scripts stay without a comparison.
 */
export function compareWithNodes(
  planned: readonly (PlannedScript | undefined)[],
  { nodes, kubernetesVersion }: Running,
  { bundle }: OpenedStack,
): Promise<(PlannedScript | undefined)[]> {
  let talos: Promise<Talos> | undefined;
  return inParallel(planned, 8, async (script) => {
    if (!script || script.before) return script;
    const after = script.after as ReconfigureInput & UpgradeKubernetesInput;
    if (script.verb === "upgrade-kubernetes" && kubernetesVersion)
      return { ...script, before: { ...after, kubernetesVersion } };
    if (!["upgrade-talos", "reconfigure"].includes(script.verb) || !nodes.has(after.node.hostname))
      return script;
    talos ??= talosCredentials(bundle).then((credentials) => new Talos(credentials));
    const { address } = after.node;
    const asked = talos.then((one) => Promise.all([one.running(address), one.configs(address)]));
    const [runs, configs] = await asked.catch(() => []);
    if (!runs || !configs) return script;
    const before = {
      ...after,
      talosVersion: runs.version,
      schematicId: runs.schematic,
      machineConfig: configs.active,
    };
    return { ...script, before, isTakenOver: true };
  });
}

async function areNew({ nodes }: OpenedStack): Promise<boolean> {
  const talos = new Talos({ ca: "", crt: "", key: "" }); // a machine in maintenance mode asks for none
  const answers = await inParallel(nodes, 8, ({ address }) => talos.isWaiting(address));
  return answers.every(Boolean);
}

/** The places of values that run, are not declared, and look secret. */
export function secretValues(running: unknown, declared: unknown, path = ""): string[] {
  if (isDeepStrictEqual(running, declared)) return [];
  if (typeof running !== "object" || running === null)
    return running && running !== true && secretName.test(path) && !/name(space)?$/i.test(path)
      ? [path]
      : [];
  const known = (declared ?? {}) as Record<string, unknown>;
  return Object.entries(running).flatMap(([key, value]) =>
    secretValues(value, known[key], path ? `${path}.${key}` : key),
  );
}

interface HelmRecord {
  readonly config?: Record<string, unknown>;
  readonly chart: { readonly metadata: { readonly name: string; readonly version: string } };
}

/**
 * Helm's newest record of an installed release. One of an operation that was killed blocks every further one, so an
 * `up` removes those that Pulumi made: no other `up` of this stack can be under way.
 */
async function recordOf(
  kubernetes: Kubernetes,
  { namespace, name }: Release,
  isPreview: boolean,
  warnings: string[],
): Promise<HelmRecord | undefined> {
  interface Metadata {
    name: string;
    labels: { status: string; version: string };
    managedFields?: { manager?: string }[];
  }
  const secrets = `/api/v1/namespaces/${namespace}/secrets`;
  const labels = encodeURIComponent(`owner=helm,name=${name}`);
  const { items } = await kubernetes.get<{
    items: { metadata: Metadata; data: { release: string } }[];
  }>(`${secrets}?labelSelector=${labels}`);
  for (const { metadata } of items.filter((item) =>
    item.metadata.labels.status.startsWith("pending-"),
  )) {
    const manager = metadata.managedFields?.[0]?.manager ?? "somebody";
    if (!manager.startsWith("pulumi"))
      warnings.push(
        `${namespace}/${name}: ${manager} has begun ${metadata.labels.status.slice("pending-".length)} of this release, and not ended it`,
      );
    else if (!isPreview)
      await kubernetes.request(`${secrets}/${metadata.name}`, { method: "DELETE" });
  }
  const deployed = items.filter(({ metadata }) => metadata.labels.status === "deployed");
  const newest = deployed.sort(
    (a, b) => Number(b.metadata.labels.version) - Number(a.metadata.labels.version),
  )[0];
  // Base64 of a gzipped JSON, and that in base64 once more.
  return (
    newest &&
    (JSON.parse(
      gunzipSync(Buffer.from(atob(newest.data.release), "base64")).toString("utf8"),
    ) as HelmRecord)
  );
}

/**
 * Helm does not record where a chart came from. For an import the provider looks in Helm's list of
 * repositories, so this lists the folder of the declared charts.
 */
function writeChartIndex(
  root: string,
  clusterName: string,
  running: readonly { release: Release; record: HelmRecord }[],
): void {
  if (running.length === 0) return;
  const folder = chartFolder(clusterName);
  const entries = new Map<string, object[]>();
  for (const { release, record } of running) {
    const { name, version } = record.chart.metadata;
    const file = chartPath(clusterName, release).slice(folder.length + 1);
    entries.set(name, [...(entries.get(name) ?? []), { apiVersion: "v2", name: file, version }]);
  }
  const { repositoryConfigPath } = helmRepositories(clusterName);
  writeWhole(
    join(root, repositoryConfigPath),
    stringify({ apiVersion: "v1", repositories: [{ name: folder, url: folder }] }),
  );
  writeWhole(
    join(root, `${folder}-index.yaml`),
    stringify({ apiVersion: "v1", entries: Object.fromEntries(entries) }),
  );
}

/** The ID that the provider gives an object; undefined where the cluster has none. */
async function idOf(
  kubernetes: Kubernetes,
  { apiVersion, kind, metadata }: KubernetesObject,
): Promise<string | undefined> {
  const group = apiVersion.includes("/") ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  const { resources = [] } =
    (await kubernetes.find<{ resources: { name: string; kind: string; namespaced: boolean }[] }>(
      group,
    )) ?? {};
  const resource = resources.find(({ name, kind: its }) => its === kind && !name.includes("/"));
  if (!resource) return undefined;
  const folder = resource.namespaced ? `namespaces/${metadata.namespace}/` : "";
  if (!(await kubernetes.find(`${group}/${folder}${resource.name}/${metadata.name}`)))
    return undefined;
  return resource.namespaced ? `${metadata.namespace}/${metadata.name}` : metadata.name;
}
