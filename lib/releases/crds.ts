/**
 * Creates a chart's CRDs before Flux installs the chart (`lifecycle: crds`), and upgrades the CRDs
 * of the releases that Pulumi upgrades.
 */

import type { HelmTemplate } from "../clients/helm/charts.ts";
import type { ReleaseRef } from "../clients/helm/revisions.ts";
import type { KubernetesObject } from "../config/apps/types.ts";
import { withCheckName } from "../config/checks.ts";
import { warn } from "../rollout/model/events.ts";
import { retryIfAny } from "../rollout/model/wait.ts";
import { UserError } from "../util/errors.ts";
import type { AppsContext, BootstrapRelease } from "./api.ts";
import { type ApiContext, type ApiReader, waitForApi } from "./api.ts";
import { type Crd, findPrunedFields } from "./crd-pruning.ts";
import type { StoredRelease } from "./flux/owner.ts";
import { readBootstrapHistory } from "./history.ts";
import { createIfAbsent } from "./objects.ts";
import { readCapabilities, renderObjects } from "./render.ts";

type Renderable = Omit<HelmTemplate, "kubernetesVersion" | "apiVersions">;

const crdPath = (name: string) => `/apis/apiextensions.k8s.io/v1/customresourcedefinitions/${name}`;

/**
 * Names the ConfigMap in which phoebe lists a release's CRDs, so that a preview can check them
 * without downloading the chart.
 */
const inventoryName = ({ name }: ReleaseRef) => `phoebe-crds-${name}`;
const inventoryPath = (release: ReleaseRef) =>
  `/api/v1/namespaces/${release.namespace}/configmaps/${inventoryName(release)}`;

/**
 * Whether phoebe has to create CRDs for a `lifecycle: crds` release. False once Flux has installed
 * the release, because Flux then manages its CRDs.
 */
export async function needsCrds(api: ApiReader, release: StoredRelease): Promise<boolean> {
  if (await hasListedCrds(api, release)) return false;
  const { revisions, isAbsent } = await readBootstrapHistory(api, release);
  return isAbsent && revisions.length === 0;
}

/** Whether phoebe has created a release's CRDs, and all of them still exist. */
async function hasListedCrds(api: ApiReader, release: ReleaseRef): Promise<boolean> {
  const inventory = await api.find<{ data?: Record<string, string> }>(inventoryPath(release));
  if (!inventory) return false;
  const names = Object.keys(inventory.data ?? {});
  return !(await Promise.all(names.map((name) => api.find(crdPath(name))))).includes(undefined);
}

/** Creates a chart's missing CRDs, from `crds/`, subcharts and templates. Returns how many. */
export async function createCrds(context: AppsContext, release: BootstrapRelease): Promise<number> {
  if (!(await waitForApi(context, "the list of CRDs", () => needsCrds(context.api, release))))
    return 0;

  const chart = await context.fetchChart(release.chart);
  const rendered = await renderCrds(context, { ...release, chart });
  if (rendered.length === 0)
    warn(context, { text: `with these values, the chart ${release.chart.chart} has no CRDs` });
  const crds = rendered.map(({ object: crd, isTemplate }) =>
    isTemplate ? withHelmOwnership(release, crd) : crd,
  );
  const created = await createIfAbsent(context, crds, "helm-controller");
  await waitUntilEstablished(context, crds);

  await apply(context, inventoryPath(release), {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: inventoryName(release) },
    data: Object.fromEntries(crds.map(({ metadata }) => [metadata.name, ""])),
  });
  return created;
}

/**
 * Applies the `crds/` of a chart and its enabled subcharts, which Helm never upgrades. A CRD with
 * another owner is left alone: charts often bundle an older copy of a shared one.
 *
 * @throws {UserError} Before any change, if existing objects would lose data.
 * @see https://helm.sh/docs/chart_best_practices/custom_resource_definitions/
 */
export async function upgradeCrds(context: AppsContext, release: Renderable): Promise<void> {
  const { crds, losses } = await planCrdUpgrade(context, release);
  if (losses.length > 0)
    throw new UserError(withCheckName("pruned-fields", describeLosses(release, losses)));

  for (const crd of crds) await apply(context, crdPath(crd.metadata.name), crd);
  await waitUntilEstablished(context, crds);
}

/**
 * Returns the CRDs that {@link upgradeCrds} applies, and the fields that objects would lose.
 *
 * @param read - Runs each read of the cluster. By default, a failed read is retried.
 */
export async function planCrdUpgrade(context: AppsContext, release: Renderable, read = waitForApi) {
  if (!(await context.helm.hasCrdFiles(release.chart))) return { crds: [], losses: [] };
  const rendered = await renderCrds(context, release, read);
  const crds: KubernetesObject[] = [];
  const losses: string[] = [];
  for (const { object: crd } of rendered.filter(({ isTemplate }) => !isTemplate)) {
    await read(context, `the objects of ${crd.metadata.name}`, async () => {
      const running = await context.api.find<Crd>(crdPath(crd.metadata.name));
      if (running && hasOtherOwner(running, release)) return;
      if (running) losses.push(...(await findPrunedFields(context.api, running, crd as Crd)));
      crds.push(crd);
    });
  }
  return { crds, losses };
}

/**
 * Whether a CRD comes from one of the user's `manifests/` folders, from Flux, or from another Helm
 * release.
 */
function hasOtherOwner({ metadata }: Crd, { name }: ReleaseRef): boolean {
  const keys = { ...metadata.labels, ...metadata.annotations };
  const release = keys["meta.helm.sh/release-name"] ?? keys["helm.toolkit.fluxcd.io/name"] ?? name;
  const isManifest =
    "pulumi.com/patchFieldManager" in keys || "kustomize.toolkit.fluxcd.io/name" in keys;
  return isManifest || release !== name;
}

const describeLosses = ({ namespace, name }: ReleaseRef, losses: readonly string[]) =>
  [
    `${namespace}/${name}: the chart's CRDs would delete these fields from existing objects:`,
    ...losses.map((loss) => `  ${loss}`),
    "Remove the fields, or put the version of the CRD that you want in a manifests/ folder.",
  ].join("\n");

async function renderCrds(context: AppsContext, release: Renderable, read = waitForApi) {
  const cluster = await read(context, "API discovery", () => readCapabilities(context.api));
  return renderObjects(context.helm, { ...release, ...cluster }, "crds");
}

/** Adds Helm's ownership metadata, without which Helm refuses to install over the CRD. */
function withHelmOwnership(
  { namespace, name }: ReleaseRef,
  crd: KubernetesObject,
): KubernetesObject {
  const labels = { ...crd.metadata.labels, "app.kubernetes.io/managed-by": "Helm" };
  const annotations = {
    ...crd.metadata.annotations,
    "meta.helm.sh/release-name": name,
    "meta.helm.sh/release-namespace": namespace,
  };
  return { ...crd, metadata: { ...crd.metadata, labels, annotations } };
}

function apply(context: ApiContext, path: string, body: KubernetesObject): Promise<unknown> {
  return waitForApi(context, `${body.kind} ${body.metadata.name}`, () =>
    context.api.request(`${path}?fieldManager=phoebe&force=true`, {
      method: "PATCH",
      patchType: "apply-patch+yaml",
      body,
      timeout: 60_000,
    }),
  );
}

async function waitUntilEstablished(context: ApiContext, crds: readonly KubernetesObject[]) {
  type CrdStatus = { status?: { conditions?: { type: string; status: string }[] } };
  for (const { metadata } of crds) {
    await waitForApi(context, `the CRD ${metadata.name}`, async () => {
      const { status } = await context.api.get<CrdStatus>(crdPath(metadata.name));
      const condition = status?.conditions?.find(({ type }) => type === "Established");
      retryIfAny(condition?.status === "True" ? [] : ["it is not established"]);
    });
  }
}
