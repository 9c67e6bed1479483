/**
 * Evaluates `phoebe:healthChecks`. A drain waits until these checks pass, and the end of a rollout
 * waits for those that passed at its start, but not for running work such as a backup. A failing
 * check is no regression, and so no halt.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { compileCheck, type HealthCheck } from "../../config/health-checks.ts";
import { CelError, type Predicate } from "../../util/cel.ts";
import { RetryableError } from "../../util/errors.ts";
import { oneLine } from "../../util/lines.ts";
import { abbreviate } from "../../util/strings.ts";
import { failsOnlyWhileRunning } from "../health/running-work.ts";
import { digestOf } from "../health/workloads.ts";
import { type Condition, condition, type Fault, requestFailed } from "../model/conditions.ts";
import { attempt } from "../model/wait.ts";

interface CheckedObject {
  readonly metadata: { readonly name: string; readonly namespace?: string };
  readonly status?: unknown;
}

interface Discovery {
  readonly resources: readonly { name: string; kind: string; namespaced: boolean }[];
}

/** Returns one condition for each check. A missing kind or object, or any error, is Unknown. */
export function readHealthChecks(
  api: KubernetesClient,
  checks: readonly HealthCheck[],
): Promise<Condition[]> {
  const read = async (check: HealthCheck, index: number) => {
    const objects = await attempt(readObjects(api, check));
    const fault =
      objects instanceof RetryableError
        ? requestFailed(objects.message)
        : judge(check, await compileCheck(check), objects);
    const name = `healthChecks[${index}]`;
    const title = `${name} (${check.description?.trim() || check.kind})`;
    return condition(
      { kind: "health check", name },
      "CheckPassed",
      fault && { ...fault, message: `${title}: ${fault.message}` },
    );
  };
  return Promise.all(checks.map(read));
}

/** Identifies a check by what it tests, because the list may be edited during a rollout. */
const idOf = ({ apiVersion, kind, namespace, name, labelSelector, expr }: HealthCheck) =>
  digestOf([apiVersion, kind, namespace, name, labelSelector, expr]);

/** Whether a check's condition is False only because some work, such as a backup, is running. */
export const awaitsRunningWork = ({ reason }: Condition) => reason === "WorkRunning";

const showsHealth = (each: Condition | undefined) =>
  each !== undefined && (each.status === "True" || awaitsRunningWork(each));

/**
 * Returns the digests of the checks that pass, or only await running work. Undefined if the user has
 * no checks.
 */
export async function listPassingChecks(
  api: KubernetesClient,
  checks: readonly HealthCheck[] = [],
): Promise<string[] | undefined> {
  if (checks.length === 0) return undefined;
  const conditions = await readHealthChecks(api, checks);
  return checks.filter((_, index) => showsHealth(conditions[index])).map(idOf);
}

/**
 * Returns the conditions of the checks that no longer pass, unless they only await running work.
 *
 * @param passed - An earlier result of `listPassingChecks`.
 */
export async function findNewlyFailingChecks(
  api: KubernetesClient,
  checks: readonly HealthCheck[] = [],
  passed: readonly string[] = [],
): Promise<Condition[]> {
  const hasPassed = checks.map((check) => passed.includes(idOf(check)));
  const conditions = await readHealthChecks(api, checks);
  return conditions.filter((each, index) => hasPassed[index] && !showsHealth(each));
}

/**
 * Reads a check's objects without removing line breaks from their strings, because the check's
 * expression may compare any string in them.
 *
 * @throws {RetryableError} If the kind or the named object does not exist, or a request fails.
 */
async function readObjects(api: KubernetesClient, check: HealthCheck): Promise<CheckedObject[]> {
  const { apiVersion, kind, name, namespace, labelSelector } = check;
  const prefix = `${apiVersion.includes("/") ? "/apis" : "/api"}/${apiVersion}`;
  const resource = (await api.find<Discovery>(prefix))?.resources.find(
    // A name with a slash is a subresource, such as `deployments/status`.
    (each) => each.kind === kind && !each.name.includes("/"),
  );
  if (!resource) throw new RetryableError(`the cluster has no ${kind} in ${apiVersion}`);

  const scope = resource.namespaced && namespace ? `/namespaces/${namespace}` : "";
  const path = `${prefix}${scope}/${resource.name}`;
  if (!name) {
    const query = labelSelector ? `?labelSelector=${encodeSelector(labelSelector)}` : "";
    // The items of a built-in kind's list lack `apiVersion` and `kind`, so they are added below.
    const options = { verbatim: true, timeout: 30_000 };
    const { items } = await api.request<{ items: CheckedObject[] }>(path + query, options);
    return items.map((item) => ({ apiVersion, kind, ...item }));
  }
  if (resource.namespaced && !namespace) throw new RetryableError(`${name} needs a namespace`);
  const object = await api.find<CheckedObject>(`${path}/${encodeURIComponent(name)}`, {
    verbatim: true,
  });
  if (!object) throw new RetryableError(`${name} does not exist`);
  return [object];
}

/** @see https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors */
function encodeSelector(selector: NonNullable<HealthCheck["labelSelector"]>): string {
  const { matchLabels = {}, matchExpressions = [] } = selector;
  const requirements = matchExpressions.map(({ key, operator, values = [] }) => {
    if (values.length > 0) return `${key} ${operator.toLowerCase()} (${values.join()})`;
    return operator === "Exists" ? key : `!${key}`;
  });
  const labels = Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`);
  return encodeURIComponent([...labels, ...requirements].join());
}

/** Returns a check's fault. An object for which it is false outweighs one that causes an error. */
function judge(
  { labelSelector }: HealthCheck,
  isHealthy: Predicate,
  objects: readonly CheckedObject[],
): Fault | undefined {
  if (labelSelector && objects.length === 0)
    return { reason: "NoMatch", message: "no object matches its labelSelector" };

  const unhealthy: CheckedObject[] = [];
  const errors: string[] = [];
  for (const object of objects) {
    try {
      if (!isHealthy({ object, status: object.status ?? {} })) unhealthy.push(object);
    } catch (error) {
      if (!(error instanceof CelError)) throw error;
      errors.push(`${nameOf(object)} (${error.message})`);
    }
  }
  const isRunning = (object: CheckedObject) =>
    failsOnlyWhileRunning(object.status, passesWith(isHealthy, object));
  const reason =
    errors.length === 0 && unhealthy.every(isRunning) ? "WorkRunning" : "ExpressionFalse";
  if (unhealthy.length > 0)
    return { reason, message: `false for ${abbreviate(unhealthy.map(nameOf))}` };
  if (errors.length === 0) return undefined;
  const message = `cannot be evaluated for ${abbreviate(errors)}`;
  return { status: "Unknown", reason: "ExpressionFailed", message };
}

/** The name of a Role, for example, can contain a line break. */
const nameOf = ({ metadata }: CheckedObject) =>
  oneLine([metadata.namespace, metadata.name].filter(Boolean).join("/"));

/** Returns a test for whether an object would pass a check if it had another status. */
const passesWith = (isHealthy: Predicate, object: CheckedObject) => (status: object) => {
  try {
    return isHealthy({ object: { ...object, status }, status });
  } catch (error) {
    if (!(error instanceof CelError)) throw error;
    return false;
  }
};
