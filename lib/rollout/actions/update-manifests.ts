/**
 * Brings an edit of Talos's bootstrap manifests, such as a flag for kube-proxy, into the cluster.
 *
 * `talosctl upgrade-k8s` would overwrite every object of every manifest. So the baseline records
 * what a control plane node rendered before its edit. After the last node, only the objects that it
 * now renders differently are applied, and their workloads are verified. Nothing is deleted.
 */

import { createHmac } from "node:crypto";
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { findCollection, pathIn } from "../../clients/kubernetes/discovery.ts";
import type { Metadata } from "../../clients/kubernetes/types.ts";
import type { ManifestObject } from "../../clients/talos/api.ts";
import { mayAlterManifests } from "../../machine-config/bootstrap-manifests.ts";
import { changesBetween, documentsIn } from "../../machine-config/parse.ts";
import { readSetting, toPem } from "../../machine-config/read.ts";
import { ApiError, failedAs, RetryableError } from "../../util/errors.ts";
import { stringsIn, valueAt } from "../../util/values.ts";
import { waitUntilClear } from "../gates/baseline/compare.ts";
import { updateBaseline, writeBaseline } from "../gates/baseline/write.ts";
import { afterManifestsApplied, withManifests } from "../halt/transitions.ts";
import { withoutAllowed } from "../health/faults.ts";
import { judgeWorkload } from "../health/release.ts";
import { controllerKinds, digestOf } from "../health/workloads.ts";
import { type Baseline, emptyBaseline } from "../model/baseline.ts";
import { configsOf } from "../model/change.ts";
import { allowedIn, type Context } from "../model/context.ts";
import { isControlPlane, type NodeRef, nameOf } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { sleep, waitFor, waitUpTo } from "../model/wait.ts";
import { anyApiServer, listNodes, withApi } from "../observe/kubernetes.ts";
import { readBaseline } from "../observe/read-baseline.ts";
import { listWorkloadsIn } from "../observe/release.ts";
import { StopError } from "../stop/error.ts";
import { stuckPodEvictor } from "./await-workloads.ts";
import type { Attempt } from "./pending-change.ts";

/**
 * Records a control plane node's manifests before an edit that may alter them. Without the
 * Kubernetes API, they are kept in `attempt.manifestDigests`, for `storeManifestsAfterOutage`.
 */
export async function rememberManifests(context: Context, attempt: Attempt): Promise<void> {
  const { target, change, isInBaseline } = attempt;
  const { node, observedNode, situation } = target;
  const lacksApi = situation === "api-down" || situation === "api-unreachable";
  const edits = configsOf(change).flatMap((config) => changesBetween(observedNode.active, config));
  if (!(isInBaseline || lacksApi) || !isControlPlane(node) || !edits.some(mayAlterManifests))
    return;
  const { digests } = await readManifests(context, node);
  if (lacksApi) attempt.manifestDigests = digests;
  else await store(context, (stored) => withManifestsDue(stored, node, digests));
}

/** How long to wait for the API after a repair. It may only return with another node's repair. */
const apiReturnSeconds = 30;

/** Records the manifests from before an edit that was made without the API, if the API is back. */
export async function storeManifestsAfterOutage(context: Context, attempt: Attempt): Promise<void> {
  const { target, manifestDigests, hasBegun } = attempt;
  if (!manifestDigests || !hasBegun) return;
  attempt.manifestDigests = undefined;
  await waitUpTo(context, apiReturnSeconds, "the Kubernetes API", async () => {
    const api = await anyApiServer(context);
    const stored = await readBaseline(api);
    const baseline = stored ?? emptyBaseline(context.clusterClock.now());
    await writeBaseline(api, stored, withManifestsDue(baseline, target.node, manifestDigests));
  });
}

/** Marks the manifests as due. Earlier digests stay, because the cluster still has those objects. */
const withManifestsDue = (
  baseline: Baseline,
  { hostname }: NodeRef,
  digests: Readonly<Record<string, string>>,
): Baseline => withManifests(baseline, { digests, ...baseline.manifests, hostname, isDue: true });

/**
 * Applies the objects that the rollout's edits have altered, and waits for their workloads.
 *
 * @param peers - The declared nodes that are not paused.
 * @throws {StopError} If an object is rejected, or a workload does not become ready.
 */
export async function updateManifests(context: Context, peers: readonly NodeRef[]): Promise<void> {
  const baseline = await withApi(context, readBaseline);
  const { manifests } = baseline ?? {};
  const members = peers.filter(isControlPlane);
  const node = members.find(({ hostname }) => hostname === manifests?.hostname) ?? members[0];
  if (!baseline || !manifests?.isDue || !node) return;

  const { objects, digests, active } = await readManifests(context, node);
  const altered = objects.filter((each) => manifests.digests[idOf(each)] !== digests[idOf(each)]);
  const due = withRestarts(objects, altered, context.clusterClock.now());
  if (due.length > 0) {
    await store(context, (stored) => afterManifestsApplied(stored, altered.map(idOf)));
    const applied: ManifestObject[] = [];
    for (const object of due)
      if (await withApi(context, (api) => apply(context, api, object, active)))
        applied.push(object);
    await awaitWorkloads(context, peers, baseline, applied.filter(isWorkload));
  }
  await store(context, (stored) =>
    withManifests(stored, { ...manifests, ...stored.manifests, digests, isDue: false }),
  );
}

const store = (context: Context, next: (stored: Baseline) => Baseline) =>
  withApi(context, (api) => updateBaseline(api, next));

const namespaceOf = ({ metadata }: ManifestObject) => metadata.namespace ?? "default";
const idOf = (object: ManifestObject) =>
  digestOf([object.kind, namespaceOf(object), object.metadata.name]);
const isWorkload = ({ kind }: ManifestObject) => controllerKinds.some((each) => each === kind);

/** Reads a node's objects. They may be secret, so their digests have a key that never changes. */
async function readManifests(context: Context, node: NodeRef) {
  const { talos } = context;
  const read = () => Promise.all([talos.manifests(node.address), talos.configs(node.address)]);
  const [objects, { active }] = await waitFor(context, `the manifests of ${nameOf(node)}`, read, {
    code: "no-answer",
    nodes: [node],
  });
  const key = toPem(readSetting(documentsIn(active), "serviceAccountKey"));
  const digestFor = (object: ManifestObject) =>
    createHmac("sha256", key).update(JSON.stringify(object)).digest("base64url").slice(0, 12);
  const digests = Object.fromEntries(objects.map((each) => [idOf(each), digestFor(each)]));
  return { objects, digests, active };
}

/**
 * Lists the altered objects, with the workloads last. A workload that refers to an altered ConfigMap
 * or Secret is restarted, because a pod such as Flannel's reads those only when it starts.
 */
function withRestarts(
  objects: readonly ManifestObject[],
  altered: readonly ManifestObject[],
  now: number,
): ManifestObject[] {
  const inputs = altered.filter(({ kind }) => kind === "ConfigMap" || kind === "Secret");
  const workloads = objects.filter(isWorkload).flatMap((workload) => {
    const names = stringsIn(valueAt(workload.spec, "template", "spec"));
    const isUsed = (input: ManifestObject) =>
      namespaceOf(input) === namespaceOf(workload) && names.includes(input.metadata.name);
    if (!inputs.some(isUsed)) return altered.includes(workload) ? workload : [];
    const spec = workload.spec as { template: { metadata?: { annotations?: object } } };
    const restartedAt = new Date(now * 1000).toISOString();
    const metadata = annotated(spec.template.metadata, {
      "kubectl.kubernetes.io/restartedAt": restartedAt,
    });
    return { ...workload, spec: { ...spec, template: { ...spec.template, metadata } } };
  });
  return [...altered.filter((each) => !isWorkload(each)), ...workloads];
}

const annotated = (metadata: { annotations?: object } | undefined, annotations: object) => ({
  ...metadata,
  annotations: { ...metadata?.annotations, ...annotations },
});

/** The field managers of Helm, Flux, Argo CD and Pulumi, which take over what Talos has created. */
const deployers = /^(helm|kustomize-controller|argocd|pulumi)/;

/**
 * Applies an object as `talosctl upgrade-k8s` does, unless another tool deploys that object now.
 *
 * @param config - The machine config whose values an error may quote.
 * @returns Whether the object was applied.
 */
async function apply(
  context: Context,
  api: KubernetesClient,
  object: ManifestObject,
  config: string,
): Promise<boolean> {
  const name = `${object.kind} ${object.metadata.name}`;
  const metadata = { ...object.metadata, namespace: namespaceOf(object) };
  const collection = await findCollection(api, { ...object, metadata });
  if (!collection) throw new RetryableError(`the cluster does not serve the kind of ${name}`);
  const path = pathIn(collection, object);
  const live = await api.find<{ metadata?: Metadata }>(path);
  const owner = live?.metadata?.managedFields?.find(({ manager = "" }) => deployers.test(manager));
  if (owner) {
    const text = `${name} keeps its values, because ${owner.manager} manages it. Edit it there too`;
    warn(context, { text });
    return false;
  }

  context.log(`updating ${name}`);
  const inventory = { "config.k8s.io/owning-inventory": "talos-bootstrap-manifests-inventory" };
  const body = { ...object, metadata: annotated(object.metadata, inventory) };
  const options = { method: "PATCH", patchType: "apply-patch+yaml", body } as const;
  await api.request(`${path}?fieldManager=talos&force=true`, options).catch((error) => {
    // The API server answers 500 to an unknown field or a wrong type.
    const isInvalid = failedAs(error, "rejected") || /failed to create typed patch/.test(error);
    if (!(error instanceof ApiError) || !isInvalid || error.status === 404) throw error;
    const facts = object.kind === "Secret" ? [] : [hideQuotedValues(error.message, [config])];
    throw new StopError({ code: "manifest-rejected", about: name, facts });
  });
  return true;
}

/** Waits until workloads are rolled out, and still are after `phoebe:minReadySeconds`. */
async function awaitWorkloads(
  context: Context,
  peers: readonly NodeRef[],
  baseline: Baseline,
  objects: readonly ManifestObject[],
): Promise<void> {
  if (objects.length === 0) return;
  const evictIfStuck = stuckPodEvictor(context);
  const listIn = (api: KubernetesClient, namespace: string, own: readonly ManifestObject[]) =>
    listWorkloadsIn(api, namespace, ({ kind, object }) =>
      own.some((each) => each.kind === kind && each.metadata.name === object.metadata.name),
    );
  const compare = async (api: KubernetesClient) => {
    const now = context.clusterClock.now();
    const lists = [...Map.groupBy(objects, namespaceOf)].map((group) => listIn(api, ...group));
    const [kubeNodes, ...workloads] = await Promise.all([listNodes(api), ...lists]);
    const judged = workloads
      .flat()
      .map((each) => judgeWorkload(each, { peers, baseline, kubeNodes, now }))
      .filter(({ remaining }) => remaining > 0);
    await evictIfStuck(judged.flatMap(({ stuckAt }) => stuckAt ?? []));
    const regressions = judged.map(({ condition, remaining, awaitedOn }) => ({
      ...condition,
      firstAdvice: "go back" as const,
      hostnames: awaitedOn,
      remaining,
    }));
    return { regressions: withoutAllowed(regressions, allowedIn(context)) };
  };
  context.report({ type: "phase", phase: "verifying" });
  await waitUntilClear(context, peers, compare);
  await sleep(context, context.cluster.minReadySeconds);
  await waitUntilClear(context, peers, compare);
}
