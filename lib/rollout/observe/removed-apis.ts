/**
 * Reads who uses the APIs that the next minor version of Kubernetes removes.
 *
 * Each API server counts the requests that it has served itself since it started, and does not say
 * whose they were. Reading the counts and the discovery documents adds nothing to them.
 *
 * @see https://kubernetes.io/docs/reference/using-api/deprecation-policy/#rest-resources-aka-api-objects
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { readMetrics, type Sample } from "../../clients/kubernetes/metrics.ts";
import { apisRemovedIn } from "../../config/machines/removed-settings.ts";
import { RetryableError } from "../../util/errors.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import type { MinorUpgrade } from "../model/minor-upgrade.ts";
import { attempt } from "../model/wait.ts";
import { listItems } from "./kubernetes.ts";

/** One version of a resource, such as `storage.k8s.io`, `v1beta1` and `volumeattributesclasses`. */
interface ApiRef {
  readonly group: string;
  readonly version: string;
  readonly resource: string;
}

/** An API that the upgrade removes, and what depends on it. */
export interface RemovedApi extends ApiRef {
  /** Undefined if the API server that was asked does not serve the API. */
  readonly kind?: string;
  /** Another version of the resource that is served now, and that the upgrade keeps. */
  readonly survivor?: string;
  /** Whether discovery offers this version first. The garbage collector then watches it. */
  readonly isPreferred: boolean;
  /** The nodes whose API server has had a request for it. */
  readonly requestedOn: readonly string[];
  /** The verbs of those requests, such as `GET` or `WATCH`. */
  readonly verbs: readonly string[];
  /** Whether a client is watching it at this moment. */
  readonly isWatched: boolean;
  /** Its objects, as `[<namespace>/]<name>`. Empty if a surviving version serves them too. */
  readonly stranded: readonly string[];
}

/** Is 1 for each deprecated API that was requested. Most alpha APIs go without a deprecation. */
const deprecatedRequests = "apiserver_requested_deprecated_apis";
const finishedRequests = "apiserver_request_total";
/** The other two metrics count a watch only when it ends. */
const openRequests = "apiserver_longrunning_requests";

type NodeSample = Sample & { readonly hostname: string };
type ServedApi = ApiRef & { readonly kind: string; readonly verbs: readonly string[] };

const keyOf = ({ group, version, resource }: Partial<ApiRef>) => `${group}/${version}/${resource}`;

/**
 * Lists the removed APIs that the cluster serves, or that were requested. An API is removed if the
 * table of Kubernetes's versions says so, or if an API server announces that.
 *
 * @throws {RetryableError} If a request fails.
 */
export async function readRemovedApis(
  context: ReadContext,
  api: KubernetesClient,
  { minor, members }: MinorUpgrade,
): Promise<RemovedApi[]> {
  const samples = (await Promise.all(members.map((node) => readRequests(context, node))))
    .flat()
    .filter(({ name, labels }) => name !== deprecatedRequests || labels.removed_release === minor);
  const announced = samples
    .filter(({ name }) => name === deprecatedRequests)
    .map(({ labels: { group = "", version = "", resource = "" } }) => ({
      group,
      version,
      resource,
    }));
  const known = apisRemovedIn(minor);
  const groups = new Set([...announced, ...known].map(({ group }) => group));
  const served = (await Promise.all([...groups].map((group) => listServed(api, group)))).flat();
  const listed = served.filter(({ group, version, kind }) =>
    known.some((each) => each.group === group && each.version === version && each.kind === kind),
  );
  const removed = new Map([...announced, ...listed].map((each) => [keyOf(each), each]));

  const describe = async ({ group, version, resource }: ApiRef): Promise<RemovedApi> => {
    const key = keyOf({ group, version, resource });
    const versions = served.filter((each) => each.group === group && each.resource === resource);
    const own = versions.find((each) => each.version === version);
    const survivor = versions.find((each) => !removed.has(keyOf(each)))?.version;
    const isPreferred = own !== undefined && own === versions[0];
    const requests = samples.filter(({ labels }) => keyOf(labels) === key);
    // Only the preferred version is ever listed, because requests for that version refuse nothing.
    const mayStrand = isPreferred && !survivor && own.verbs.includes("list");
    return {
      group,
      version,
      resource,
      kind: own?.kind,
      survivor,
      isPreferred,
      requestedOn: [...new Set(requests.map(({ hostname }) => hostname))],
      verbs: [...new Set(requests.flatMap(({ labels }) => labels.verb ?? []))],
      isWatched: requests.some(({ name }) => name === openRequests),
      stranded: mayStrand ? await listNames(api, `/apis/${key}`) : [],
    };
  };
  return Promise.all(removed.values().map(describe));
}

/** Reads what one API server has counted. One that does not run has lost its counts. */
async function readRequests(context: ReadContext, node: NodeRef): Promise<NodeSample[]> {
  const { hostname, address } = node;
  const names = [deprecatedRequests, finishedRequests, openRequests];
  const samples = await attempt(readMetrics(context.kubernetes(address), names));
  if (!(samples instanceof RetryableError))
    return samples.filter(({ value }) => value > 0).map((sample) => ({ ...sample, hostname }));
  if ((await context.talos.apiServerState(address)) === "down") return [];
  throw new RetryableError(`the API server of ${hostname} gives no metrics: ${samples.message}`);
}

/** Lists the resources of a named group in each served version, the preferred version first. */
async function listServed(api: KubernetesClient, group: string): Promise<ServedApi[]> {
  if (!group) return [];
  const found = await api.find<{ versions: { version: string }[] }>(`/apis/${group}`);
  const resourcesOf = async ({ version }: { version: string }) => {
    type Resource = { name: string; kind: string; verbs: string[] };
    const list = await api.get<{ resources: Resource[] }>(`/apis/${group}/${version}`);
    return list.resources
      .filter(({ name }) => !name.includes("/"))
      .map(({ name, kind, verbs }) => ({ group, version, resource: name, kind, verbs }));
  };
  return (await Promise.all((found?.versions ?? []).map(resourcesOf))).flat();
}

async function listNames(api: KubernetesClient, path: string): Promise<string[]> {
  const items = await listItems<{ metadata: { name: string; namespace?: string } }>(api, path);
  return items.map(({ metadata }) => [metadata.namespace, metadata.name].filter(Boolean).join("/"));
}
