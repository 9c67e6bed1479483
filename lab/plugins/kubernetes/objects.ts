/** Reads Kubernetes objects, and creates and updates them with server-side apply. */
import { setTimeout as delay } from "node:timers/promises";
import { ApiError } from "../../../clients/errors.ts";
import type { Kubernetes } from "../../../clients/kubernetes.ts";
import { type Change, NotReadyError, randomId, signal, type Values } from "../plugin.ts";

const readyTimeoutMs = 600_000;

/**
 * Returns the path "metadata.namespace" if the namespace differs between the state and the inputs.
 * Without a cluster, the official plugin assumes that every custom resource is namespaced.
 */
export function diffNamespaceOffline(
  outputs: Values,
  inputs: Values,
  ignoreChanges: readonly string[],
) {
  const path = "metadata.namespace";
  const namespaceOf = ({ metadata }: Values) => metadata.namespace ?? "default";
  const isSame = ignoreChanges.includes(path) || namespaceOf(outputs) === namespaceOf(inputs);
  return isSame ? undefined : path;
}

/** Runs a server-side dry run, and ignores the errors that the official plugin ignores. */
export async function previewObject(api: Kubernetes, change: Change): Promise<void> {
  await serverSideApply(api, change, fieldManagerOf(change)).catch((error) => {
    if (!isNotFound(error) && error.status !== 403 && !/field is immutable/.test(error.message))
      throw error;
  });
}

/** Creates or updates an object. @throws {NotReadyError} If it is not ready after ten minutes. */
export async function applyObject(api: Kubernetes, change: Change) {
  const { inputs } = change;
  const manager = fieldManagerOf(change);
  const live = await retryWhileNotFound(() => serverSideApply(api, change, manager));

  // The API server drops the namespace of a cluster-scoped object.
  const { namespace, name } = live.metadata;
  const outputs = {
    ...inputs,
    metadata: { ...inputs.metadata, namespace },
    __fieldManager: manager,
  };
  const id = namespace ? `${namespace}/${name}` : name;
  if (pulumiAnnotationOf(inputs, "skipAwait") !== "true") await awaitReady(api, id, outputs);
  return { id, outputs };
}

/** Returns an object without the fields that the API server sets, if it exists. */
export async function readObject(
  api: Kubernetes,
  type: string,
  metadata: { namespace: string; name: string },
) {
  const [, groupVersion = "", kind] = type.split(":");
  try {
    const apiVersion = groupVersion.replace("core/", "");
    const path = await pathOf(api, { apiVersion, kind, metadata });
    const { status, ...live } = await api.get<Values>(path);
    const { name, namespace, labels, annotations } = live.metadata;
    return { ...live, metadata: { name, namespace, labels, annotations } };
  } catch (error) {
    if (isNotFound(error)) return undefined;
    throw error;
  }
}

const isNotFound = (error: unknown) => error instanceof ApiError && error.status === 404;

const pulumiAnnotationOf = ({ metadata }: Values, name: string): string | undefined =>
  metadata.annotations?.[`pulumi.com/${name}`];

/**
 * Returns the field manager for server-side apply. By default each create gets a new field manager,
 * which owns none of an earlier one's fields.
 */
const fieldManagerOf = ({ inputs, oldOutputs }: Change): string =>
  pulumiAnnotationOf(inputs, "patchFieldManager") ??
  oldOutputs?.__fieldManager ??
  randomId("pulumi-kubernetes-");

async function serverSideApply(
  api: Kubernetes,
  { inputs, oldOutputs, preview }: Change,
  manager: string,
) {
  const force = pulumiAnnotationOf(inputs, "patchForce") === "true" || (preview && !oldOutputs);
  const query = `fieldManager=${manager}&force=${force}${preview ? "&dryRun=All" : ""}`;
  return api.request<Values>(`${await pathOf(api, inputs)}?${query}`, {
    method: "PATCH",
    patchType: "apply-patch+yaml",
    body: encodeStringData(inputs),
    timeout: 30_000,
  });
}

/**
 * Moves a Secret's `stringData` into `data`. Kubernetes does not store `stringData`, so server-side
 * apply cannot track its keys.
 */
function encodeStringData({ stringData, ...object }: Values): Values {
  if (!stringData) return object;
  const encoded = Object.entries(stringData).map(([key, text]) => [
    key,
    Buffer.from(String(text)).toString("base64"),
  ]);
  return { ...object, data: { ...object.data, ...Object.fromEntries(encoded) } };
}

/** Retries for a minute, because the same run may be creating the object's CRD or namespace. */
async function retryWhileNotFound(action: () => Promise<Values>): Promise<Values> {
  for (let delayMs = 500; ; delayMs *= 2) {
    try {
      return await action();
    } catch (error) {
      if (!isNotFound(error) || delayMs > 32_000) throw error;
    }
    await delay(delayMs, undefined, { signal });
  }
}

async function pathOf(api: Kubernetes, { apiVersion, kind, metadata }: Values): Promise<string> {
  const base = apiVersion.includes("/") ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  const { resources } = await api.get<{ resources: Values[] }>(base);
  const resource = resources.find((each) => each.kind === kind && !each.name.includes("/"));
  if (!resource) throw new ApiError(404, `${apiVersion} has no kind ${kind}`);
  const scope = resource.namespaced ? `namespaces/${metadata.namespace || "default"}/` : "";
  return `${base}/${scope}${resource.name}/${metadata.name}`;
}

async function awaitReady(api: Kubernetes, id: string, outputs: Values): Promise<void> {
  const path = await pathOf(api, outputs);
  const deadline = Date.now() + readyTimeoutMs;
  let live: Values | undefined;
  while (Date.now() < deadline) {
    // The API server may be restarting.
    live = await api.get<Values>(path).catch(() => undefined);
    if (live && isReady(live)) return;
    await delay(500, undefined, { signal });
  }
  const message = `${outputs.kind} ${id} did not become ready: ${JSON.stringify(live?.status)}`;
  throw new NotReadyError(id, outputs, message);
}

function isReady({ kind, metadata, spec, status = {} }: Values): boolean {
  const hasCondition = (type: string) =>
    status.conditions?.some((each: Values) => each.type === type && each.status === "True") ??
    false;
  const isRolledOut = (desired: number, updated = 0, ready = 0) =>
    status.observedGeneration === metadata.generation && updated === desired && ready === desired;

  switch (kind) {
    case "Pod":
      return hasCondition("Ready");
    case "Job":
      return hasCondition("Complete");
    case "PersistentVolumeClaim":
      return status.phase === "Bound";
    case "Service":
      return spec.type !== "LoadBalancer" || status.loadBalancer?.ingress?.length > 0;
    case "DaemonSet":
      return isRolledOut(
        status.desiredNumberScheduled,
        status.updatedNumberScheduled,
        status.numberReady,
      );
    case "Deployment":
    case "StatefulSet":
      return isRolledOut(spec.replicas, status.updatedReplicas, status.readyReplicas);
    default:
      return true;
  }
}
