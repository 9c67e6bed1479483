/** Reads Kubernetes objects, and creates and updates them with server-side apply. */
import { setTimeout as delay } from "node:timers/promises";
import type { Kubernetes } from "../../../lib/clients/kubernetes/client.ts";
import { ApiError } from "../../../lib/util/errors.ts";
import {
  type Change,
  NotReadyError,
  randomId,
  type State,
  signal,
  type Values,
} from "../plugin.ts";
import { selectDeclared, toOutputs } from "./state.ts";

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

/**
 * Returns the outputs of a server-side dry run, or undefined after an error that the official
 * plugin ignores.
 */
export async function previewObject(api: Kubernetes, change: Change): Promise<Values | undefined> {
  const manager = fieldManagerOf(change);
  try {
    return toOutputs(await serverSideApply(api, change, manager), change.inputs, manager);
  } catch (error) {
    const { status, message } = error as ApiError;
    if (status === 404 || status === 403 || /field is immutable/.test(message)) return undefined;
    throw error;
  }
}

/** Creates or updates an object. @throws {NotReadyError} If it is not ready after ten minutes. */
export async function applyObject(api: Kubernetes, change: Change) {
  const { inputs } = change;
  const manager = fieldManagerOf(change);
  if (change.oldOutputs) await takeOverFields(api, inputs, manager);
  const applied = await retryWhileNotFound(() => serverSideApply(api, change, manager));
  const skipAwait = pulumiAnnotationOf(inputs, "skipAwait") === "true";
  const live = skipAwait ? applied : await awaitReady(api, applied);

  // The API server drops the namespace of a cluster-scoped object.
  const { namespace, name } = live.metadata;
  const id = namespace ? `${namespace}/${name}` : name;
  const outputs = toOutputs(live, inputs, manager);
  if (skipAwait || isReady(live)) return { id, outputs };
  const message = `${live.kind} ${id} did not become ready: ${JSON.stringify(live.status)}`;
  throw new NotReadyError(id, outputs, message);
}

/** Reads an object, if it exists. An import's inputs omit the fields that the API server sets. */
export async function readObject(
  api: Kubernetes,
  type: string,
  metadata: { namespace: string; name: string },
  old?: State,
): Promise<State | undefined> {
  const [, groupVersion = "", kind] = type.split(":");
  try {
    const apiVersion = groupVersion.replace("core/", "");
    const live = await api.get<Values>(await pathOf(api, { apiVersion, kind, metadata }));
    const { status, ...fields } = live;
    const { name, namespace, labels, annotations } = live.metadata;
    const inputs = old
      ? selectDeclared(live, old.inputs)
      : { ...fields, metadata: { name, namespace, labels, annotations } };
    const manager = fieldManagerOf({ inputs, oldOutputs: old?.outputs });
    return { inputs, outputs: toOutputs(live, inputs, manager) };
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
const fieldManagerOf = ({ inputs, oldOutputs }: Pick<Change, "inputs" | "oldOutputs">): string =>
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
    body: inputs,
    timeout: 30_000,
  });
}

/**
 * Gives the fields that kubectl set to `manager`, whose next apply deletes the undeclared ones. The
 * official plugin does so in an update, but not in its preview (`fixCSAFieldManagers`).
 */
async function takeOverFields(api: Kubernetes, inputs: Values, manager: string) {
  const path = await pathOf(api, inputs);
  const entries: Values[] = (await api.find<Values>(path))?.metadata.managedFields ?? [];
  const taken = entries.filter(
    (entry) =>
      !entry.subresource &&
      (entry.manager === manager || /^(kubectl|before-first-apply)/.test(entry.manager)),
  );
  if (taken.every((entry) => entry.manager === manager)) return;

  const union = (a: Values = {}, b: Values = {}): Values =>
    Object.fromEntries(Object.keys({ ...a, ...b }).map((key) => [key, union(a[key], b[key])]));
  const fieldsV1 = taken.reduce((all, entry) => union(all, entry.fieldsV1), {});
  const managedFields = [
    ...entries.filter((entry) => !taken.includes(entry)),
    { ...taken[0], manager, operation: "Apply", fieldsV1 },
  ];
  const body = { metadata: { managedFields } };
  await api.request(path, { method: "PATCH", patchType: "merge-patch+json", body });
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

/** Returns the object once it is ready, or as it was last seen. */
async function awaitReady(api: Kubernetes, applied: Values): Promise<Values> {
  const path = await pathOf(api, applied);
  const deadline = Date.now() + readyTimeoutMs;
  let live = applied;
  while (!isReady(live) && Date.now() < deadline) {
    await delay(500, undefined, { signal });
    // The API server may be restarting.
    live = await api.get<Values>(path).catch(() => live);
  }
  return live;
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
