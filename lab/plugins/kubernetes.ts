/**
 * The lab's plugin for the Pulumi package `kubernetes`: objects by server-side apply, and Helm releases by lab/tools/helm. Nothing is ever
 * deleted or replaced: an update that Kubernetes calls immutable fails with its words.
 */
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { gunzipSync } from "node:zlib";
import { parse } from "yaml";
import { kubeconfigFor, readKubeconfig } from "../../clients/credentials.ts";
import { ApiError } from "../../clients/errors.ts";
import { Kubernetes } from "../../clients/kubernetes.ts";
import { runProgram } from "../../clients/process.ts";
import { helmProgram } from "../tools.ts";
import {
  type Change,
  hasUnknown,
  NotReady,
  randomId,
  serve,
  signal,
  type Values,
} from "./plugin.ts";

const release = "kubernetes:helm.sh/v3:Release";

let server: Kubernetes;
let kubeconfig = "";
/** Why nothing can be asked; decided once, when the provider is configured. */
let unreachable: Error | undefined;
let helmSettings: { repositoryConfigPath?: string; repositoryCache?: string } = {};

serve({
  version: "4.34.2",
  async configure(settings) {
    const setting = (name: string) => settings[`kubernetes:config:${name}`] ?? "";
    helmSettings = JSON.parse(setting("helmReleaseSettings") || "{}");
    try {
      const { server: address, ...credentials } = readKubeconfig(setting("kubeconfig"));
      kubeconfig = kubeconfigFor("cluster", address, credentials);
      server = new Kubernetes(new URL(address).hostname, credentials);
      await server.get("/apis");
    } catch (error) {
      unreachable = new Error(
        `configured Kubernetes cluster is unreachable: ${(error as Error).message}`,
      );
    }
  },
  check: (type, inputs) =>
    type === release ? { ...withoutCompat(inputs), version: versionIn(inputs.chart) } : inputs,
  refreshed: (type, { version, values }) => (type === release ? { version, values } : {}),
  // The official plugin also compares a release with its refreshed outputs, and there it honours
  // `ignoreChanges` only for the version.
  outdated(type, outputs, inputs, ignoreChanges) {
    if (type !== release) return undefined;
    if (!contains(outputs.values, inputs.values)) return "values";
    const isSame = ignoreChanges.includes("version") || outputs.version === inputs.version;
    return isSame ? undefined : "version";
  },
  // A preview without a cluster expects no trouble.
  async apply(change) {
    const { type, inputs, preview } = change;
    if (preview && (unreachable || type === release || hasUnknown(inputs))) return {};
    if (unreachable) throw unreachable;
    return type === release ? applyRelease(change) : applyObject(change);
  },
  async read(type, id) {
    if (unreachable) throw unreachable;
    const [name = "", namespace = ""] = id.split("/").reverse();
    return type === release ? readRelease(namespace, name) : readObject(type, namespace, name);
  },
  remove(urn) {
    throw new Error(`${urn} would be deleted from the cluster: set retainOnDelete`);
  },
});

/** Whether every declared value is live. A three-way merge ignores keys that others have added. */
function contains(live: unknown, declared: unknown): boolean {
  if (declared === undefined || declared === null) return true;
  if (typeof declared !== "object" || Array.isArray(declared))
    return isDeepStrictEqual(live, declared);
  return Object.entries(declared).every(([key, value]) => contains((live as Values)?.[key], value));
}

interface Kind {
  readonly name: string;
  readonly kind: string;
  readonly namespaced: boolean;
}
const kinds = new Map<string, readonly Kind[]>();

/** Where the API has an object. A kind that is not known is looked up again. */
async function pathOf(
  apiVersion: string,
  kind: string,
  namespace: string,
  name: string,
): Promise<string> {
  const folder = apiVersion.includes("/") ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  const find = () => kinds.get(folder)?.find((one) => one.kind === kind && !one.name.includes("/"));
  if (!find()) kinds.set(folder, (await server.get<{ resources: Kind[] }>(folder)).resources);
  const found = find();
  if (!found) throw new ApiError(404, `${apiVersion} has no kind ${kind}`);
  return `${folder}/${found.namespaced ? `namespaces/${namespace || "default"}/` : ""}${found.name}/${name}`;
}

const isMissing = (error: unknown) => error instanceof ApiError && error.status === 404;

/** One server-side apply. Each create is a field manager of its own, so that what an earlier one set is foreign. */
async function applyObject({
  inputs,
  before,
  preview,
}: Change): Promise<{ id?: string; outputs?: Values }> {
  const { apiVersion, kind, metadata, stringData, ...others } = inputs;
  const manager = before?.__fieldManager ?? randomId("pulumi-kubernetes-");
  const force = metadata.annotations?.["pulumi.com/patchForce"] === "true" || (preview && !before);
  // Kubernetes keeps no stringData, so that the same text would conflict with itself.
  const encoded = Object.entries(stringData ?? {}).map(([key, text]) => [
    key,
    Buffer.from(String(text)).toString("base64"),
  ]);
  const data = stringData ? { data: { ...others.data, ...Object.fromEntries(encoded) } } : {};
  const options = {
    method: "PATCH",
    patchType: "apply-patch+yaml",
    body: { apiVersion, kind, metadata, ...others, ...data },
    timeout: 30_000,
  } as const;
  const apply = async () => {
    const path = await pathOf(apiVersion, kind, metadata.namespace, metadata.name);
    return server.request<Values>(
      `${path}?fieldManager=${manager}&force=${force}${preview ? "&dryRun=All" : ""}`,
      options,
    );
  };
  if (preview) {
    // What is missing can be there by then, and an official preview passes where a field is immutable.
    await apply().catch((error) => {
      if (!isMissing(error) && error.status !== 403 && !/field is immutable/.test(error.message))
        throw error;
    });
    return {};
  }
  let live: Values | undefined;
  // For a minute: the object's kind or namespace may come from elsewhere in the same run.
  for (let pause = 500; !live; pause *= 2) {
    live = await apply().catch((error) => {
      if (!isMissing(error) || pause > 32_000) throw error;
      return undefined;
    });
    if (!live) await delay(pause, undefined, { signal });
  }
  const outputs = { ...inputs, __fieldManager: manager };
  const id = [live.metadata.namespace, live.metadata.name].filter(Boolean).join("/");
  if (metadata.annotations?.["pulumi.com/skipAwait"] === "true") return { id, outputs };
  const path = await pathOf(apiVersion, kind, metadata.namespace, metadata.name);
  for (const start = Date.now(); ; await delay(500, undefined, { signal })) {
    const now: Values | undefined = await server.get<Values>(path).catch(() => undefined); // an API server that restarts is no reason to give up
    if (now && isReady(now)) return { id, outputs };
    if (Date.now() - start > 600_000)
      throw new NotReady(
        id,
        outputs,
        `${kind} ${id} did not become ready: ${JSON.stringify(now?.status)}`,
      );
  }
}

function isReady({ kind, metadata, spec, status = {} }: Values): boolean {
  const is = (type: string) =>
    status.conditions?.some((one: Values) => one.type === type && one.status === "True") ?? false;
  const isSeen = status.observedGeneration === metadata.generation;
  if (kind === "Pod") return is("Ready");
  if (kind === "Job") return is("Complete");
  if (kind === "PersistentVolumeClaim") return status.phase === "Bound";
  if (kind === "Service")
    return spec.type !== "LoadBalancer" || status.loadBalancer?.ingress?.length > 0;
  if (kind === "DaemonSet")
    return (
      isSeen &&
      [status.updatedNumberScheduled, status.numberReady].every(
        (count = 0) => count === status.desiredNumberScheduled,
      )
    );
  if (kind === "Deployment" || kind === "StatefulSet")
    return (
      isSeen &&
      [status.updatedReplicas, status.readyReplicas].every((count = 0) => count === spec.replicas)
    );
  return true;
}

async function readObject(
  type: string,
  namespace: string,
  name: string,
): Promise<Values | undefined> {
  const [, version = "", kind = ""] = type.split(":");
  const found = await pathOf(version.replace("core/", ""), kind, namespace, name)
    .then((path) => server.get<Values>(path))
    .catch((error) => {
      if (isMissing(error)) return undefined;
      throw error;
    });
  if (!found) return undefined;
  const { status: _, metadata, ...object } = found;
  const { creationTimestamp, generation, managedFields, resourceVersion, uid, ...own } = metadata;
  return { ...object, metadata: own };
}

function withoutCompat({ compat, ...inputs }: Values): Values {
  return inputs;
}

/** The version of a chart, as its archive has it. */
function versionIn(chart: string): string {
  const tar = (...args: string[]) =>
    execFileSync("tar", [...args.slice(0, 1), chart, ...args.slice(1)], { encoding: "utf8" });
  const file = tar("-tzf")
    .split("\n")
    .find((path) => /^[^/]+\/Chart\.yaml$/.test(path));
  return parse(tar("-xzOf", file ?? "Chart.yaml")).version;
}

/** Installs or upgrades. A release that fails and that Helm keeps stays in the state. */
async function applyRelease({ inputs, before }: Change): Promise<{ id: string }> {
  const id = `${inputs.namespace}/${inputs.name}`;
  const ended = new AbortController();
  process.once("exit", () => ended.abort());
  const options = {
    inputs: [JSON.stringify({ ...inputs, update: before !== undefined }), kubeconfig],
    timeout: 86_400,
  };
  try {
    await runProgram(helmProgram(), ["release"], {
      ...options,
      signal: AbortSignal.any([signal, ended.signal]),
    });
    return { id };
  } catch (error) {
    const message = `Helm release "${id}" failed: ${(error as Error).message}`;
    if (await recordOf(inputs.namespace, inputs.name).catch(() => undefined))
      throw new NotReady(id, inputs, message);
    throw new Error(message);
  }
}

/** Helm's newest record of a release. */
async function recordOf(namespace: string, name: string): Promise<Values | undefined> {
  const labels = encodeURIComponent(`owner=helm,name=${name}`);
  const { items } = await server.get<{ items: Values[] }>(
    `/api/v1/namespaces/${namespace}/secrets?labelSelector=${labels}`,
  );
  const newest = items.sort((a, b) => b.metadata.labels.version - a.metadata.labels.version)[0];
  return (
    newest &&
    JSON.parse(gunzipSync(Buffer.from(atob(newest.data.release), "base64")).toString("utf8"))
  );
}

async function readRelease(namespace: string, name: string): Promise<Values | undefined> {
  const record = await recordOf(namespace, name);
  if (!record) return undefined;
  const { name: chart, version } = record.chart.metadata;
  // The timeout stays 0, as in an import by the official plugin.
  return {
    name,
    namespace,
    chart: originOf(chart, version),
    version,
    values: record.config ?? {},
    timeout: 0,
  };
}

/**
 * Guesses as the official plugin does where a chart came from, of which Helm keeps no record: the repository of Helm's list whose index has it,
 * else its bare name.
 */
function originOf(chart: string, version: string): string {
  const { repositoryConfigPath = "", repositoryCache = "" } = helmSettings;
  const read = (path: string) => (existsSync(path) ? parse(readFileSync(path, "utf8")) : {});
  for (const { name } of read(repositoryConfigPath).repositories ?? []) {
    const entries: Values[] =
      read(join(repositoryCache, `${name}-index.yaml`)).entries?.[chart] ?? [];
    const found = entries.find((entry) => entry.version === version);
    if (found) return `${name}/${found.name}`;
  }
  return chart;
}
