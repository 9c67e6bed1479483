/**
 * Brings an edit of Talos's bootstrap manifests, such as a flag for kube-proxy, into the cluster.
 *
 * `talosctl upgrade-k8s` would overwrite every object of every manifest. So the baseline records
 * what a control plane node rendered before its edit. After the last node, only the objects that it
 * now renders differently are applied, in the stages of plain objects (objects.ts). Nothing is
 * deleted.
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
import { updateBaseline, writeBaseline } from "../gates/baseline/write.ts";
import { assertCniPace, findHastyCniUpdates, lostMemberFinder } from "../gates/cni-update.ts";
import { closeTests, openTests } from "../halt/open-tests.ts";
import { controllerKinds, digestOf } from "../health/workloads.ts";
import { type Baseline, emptyBaseline, testsIn } from "../model/baseline.ts";
import { configsOf } from "../model/change.ts";
import type { Context } from "../model/context.ts";
import { isControlPlane, type NodeRef, nameOf } from "../model/declared.ts";
import { warn } from "../model/events.ts";
import { hideQuotedValues } from "../model/show-changes.ts";
import { waitFor, waitUpTo } from "../model/wait.ts";
import { anyApiServer, withApi } from "../observe/kubernetes.ts";
import { readBaseline } from "../observe/read-baseline.ts";
import { StopError } from "../stop/error.ts";
import { recordObjects } from "./objects.ts";
import type { Attempt } from "./pending-change.ts";
import { verifyObjects } from "./release.ts";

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
): Baseline => ({
  ...openTests(baseline, { kind: "manifests" }),
  manifests: { digests, ...baseline.manifests, hostname },
});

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
  if (!manifests || testsIn(baseline, "manifests").length === 0 || !node) return;

  const { objects, digests, active } = await readManifests(context, node);
  const altered = objects.filter((each) => manifests.digests[idOf(each)] !== digests[idOf(each)]);
  const due: ManifestObject[] = [];
  for (const object of withRestarts(objects, altered, context.clusterClock.now()))
    if (await withApi(context, (api) => isLeftToTalos(context, api, object))) due.push(object);
  const names = due.map(objectNameOf);
  const storeDigests = (known: typeof digests, isDone: boolean) =>
    store(context, (stored) => ({
      ...closeTests(stored, ({ kind }) => kind === "manifests" && isDone),
      manifests: { ...manifests, digests: known },
    }));

  if (due.length > 0) {
    const updates = due.map((object) => ({ object: { ...object } }));
    await assertCniPace(context, (api) =>
      findHastyCniUpdates(api, updates, "its manifest", lostMemberFinder(context)),
    );
    await recordObjects(context, peers, names, true);
    // Without its digest, the next run applies an object whatever that run declares.
    const ids = altered.map(idOf);
    await storeDigests(
      Object.fromEntries(Object.entries(manifests.digests).filter(([id]) => !ids.includes(id))),
      false,
    );
    for (const object of due) await withApi(context, (api) => apply(context, api, object, active));
  }
  await storeDigests(digests, true);
  await verifyObjects(context, names, peers);
}

const store = (context: Context, next: (stored: Baseline) => Baseline) =>
  withApi(context, (api) => updateBaseline(api, next));

const namespaceOf = ({ metadata }: ManifestObject) => metadata.namespace ?? "default";
const idOf = (object: ManifestObject) =>
  digestOf([object.kind, namespaceOf(object), object.metadata.name]);
const isWorkload = ({ kind }: ManifestObject) => controllerKinds.some((each) => each === kind);

/** Returns an object's name in the form of util/object-names.ts. */
function objectNameOf(object: ManifestObject): string {
  const { apiVersion, kind, metadata } = object;
  const type = [kind, ...apiVersion.split("/").slice(0, -1)].join(".");
  const namespace = isWorkload(object) ? namespaceOf(object) : metadata.namespace;
  return [type, namespace, metadata.name].filter(Boolean).join("/");
}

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

async function pathOf(api: KubernetesClient, object: ManifestObject): Promise<string | undefined> {
  const metadata = { ...object.metadata, namespace: namespaceOf(object) };
  const collection = await findCollection(api, { ...object, metadata });
  return collection && pathIn(collection, object);
}

/** Whether no other tool deploys an object now. Warns otherwise. */
async function isLeftToTalos(context: Context, api: KubernetesClient, object: ManifestObject) {
  const path = await pathOf(api, object);
  const live = path ? await api.find<{ metadata?: Metadata }>(path) : undefined;
  const owner = live?.metadata?.managedFields?.find(({ manager = "" }) => deployers.test(manager));
  if (!owner) return true;
  const text = `${object.kind} ${object.metadata.name} keeps its values, because ${owner.manager} manages it. Edit it there too`;
  warn(context, { text });
  return false;
}

/**
 * Applies an object as `talosctl upgrade-k8s` does.
 *
 * @param config - The machine config whose values an error may quote.
 */
async function apply(
  context: Context,
  api: KubernetesClient,
  object: ManifestObject,
  config: string,
): Promise<void> {
  const name = `${object.kind} ${object.metadata.name}`;
  const path = await pathOf(api, object);
  if (!path) throw new RetryableError(`the cluster does not serve the kind of ${name}`);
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
}
