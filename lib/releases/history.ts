/**
 * Finds the history of a release that Flux takes over. Flux may store it in any namespace, but a
 * Secret in any namespace can also claim to be that history.
 */

import {
  decodeRevision,
  isInstalledByStep,
  isPhoebeRevision,
  listRevisions,
  listRevisionsAnywhere,
  type ReleaseRef,
  type Revision,
} from "../clients/helm/revisions.ts";
import type { KubernetesClient } from "../clients/kubernetes/client.ts";
import type { Metadata } from "../clients/kubernetes/types.ts";
import { withCheckName } from "../config/checks.ts";
import { isNewNode } from "../rollout/model/node-state.ts";
import { listNodes } from "../rollout/observe/kubernetes.ts";
import { UserError } from "../util/errors.ts";
import type { ApiReader, BootstrapRelease } from "./api.ts";
import { isAsDeclared } from "./values.ts";

/** A release, and where the stack says that its history is. */
export type StoredRelease = ReleaseRef & Pick<BootstrapRelease, "storageNamespace">;

/** Flux's default namespace. Whoever can write Secrets there controls Flux. */
const fluxNamespace = "flux-system";

/** The label in which Flux gives each object of a release the namespace of its HelmRelease. */
const originLabel = "helm.toolkit.fluxcd.io/namespace";

/**
 * Whether a bootstrap release has to be installed: it has no revisions, or only an unfinished first
 * install by phoebe. Any other release belongs to someone else, even if it has failed.
 */
export function needsInstall(revisions: readonly Revision[]): boolean {
  return revisions.every(
    ({ number, status, metadata }) =>
      number === 1 && ["failed", "pending-install"].includes(status) && isPhoebeRevision(metadata),
  );
}

/**
 * Whether phoebe's first install of the CNI has to be repeated with edited files, because no node has
 * ever become Ready with it. Helm does not wait for the CNI, so its revision shows no failure.
 */
export async function needsAnotherTry(
  api: ApiReader,
  release: { readonly cni?: boolean; readonly version: string; readonly values: object },
  [first, ...later]: readonly Revision[],
): Promise<boolean> {
  if (!release.cni || first?.number !== 1 || later.length > 0) return false;
  if (!isInstalledByStep(first.metadata) || isAsDeclared(decodeRevision(first), release))
    return false;
  return (await listNodes(api as KubernetesClient)).every(isNewNode);
}

/**
 * Returns a release's revisions, newest first. They come only from namespaces that a tenant cannot
 * choose: the release's own, its `storageNamespace`, Flux's, and those that its workloads name.
 *
 * @throws {UserError} If the release seems absent, but a Secret elsewhere may be its history.
 */
export async function readHistory(api: ApiReader, release: StoredRelease): Promise<Revision[]> {
  const { namespace, name, storageNamespace } = release;
  const own = await listRevisions(api, release);
  if (!needsInstall(own)) return own;

  const origins = await listFluxOrigins(api, release);
  const trusted = new Set([storageNamespace ?? namespace, fluxNamespace, ...origins]);
  trusted.delete(namespace);
  const stored = await Promise.all(
    [...trusted].map((other) => listRevisions(api, { namespace: other, name })),
  );
  const revisions = [
    ...own,
    ...stored.flat().filter((revision) => decodeRevision(revision).namespace === namespace),
  ].sort((a, b) => b.number - a.number);

  // Flux's workloads cast doubt on `storageNamespace`: Flux may not have applied an edit of it yet.
  const isStorageKnown = storageNamespace !== undefined && origins.length === 0;
  if (!needsInstall(revisions) || isStorageKnown) return revisions;

  const claim = (await listRevisionsAnywhere(api, name))
    .filter(({ metadata }) => ![namespace, ...trusted].includes(metadata.namespace as string))
    .find((revision) => claimsNamespace(revision, namespace));
  if (claim)
    throw new UserError(
      withCheckName("helm-storage", describeClaim(release, claim.metadata, origins.length > 0)),
    );
  return revisions;
}

/** Returns the namespaces of the HelmReleases from which Flux has applied a release's workloads. */
async function listFluxOrigins(api: ApiReader, { namespace, name }: ReleaseRef): Promise<string[]> {
  const lists = await Promise.all(
    ["daemonsets", "deployments", "statefulsets"].map((plural) =>
      api.get<{ items: { metadata: Metadata }[] }>(
        `/apis/apps/v1/namespaces/${namespace}/${plural}`,
      ),
    ),
  );
  return lists
    .flatMap(({ items }) => items)
    .filter(({ metadata }) => metadata.annotations?.["meta.helm.sh/release-name"] === name)
    .flatMap(({ metadata }) => metadata.labels?.[originLabel] ?? []);
}

/** Whether a revision says that it was installed into a namespace. False if it is unreadable. */
function claimsNamespace(revision: Revision, namespace: string): boolean {
  try {
    return decodeRevision(revision).namespace === namespace;
  } catch {
    return false;
  }
}

function describeClaim(release: ReleaseRef, secret: Metadata, hasFluxWorkloads: boolean): string {
  const unlabel = hasFluxWorkloads
    ? `, and remove the label ${originLabel} from the release's workloads`
    : "";
  return (
    `The Secret ${secret.namespace}/${secret.name} says that ${release.namespace}/${release.name} ` +
    "is installed, but anyone with access to that namespace may have written it. Nothing was " +
    "installed. In the release's release.yaml or HelmRelease, set storageNamespace: " +
    `${secret.namespace} if Flux stores the release there. If it does not, set storageNamespace: ` +
    `${release.namespace}${unlabel}. phoebe then ignores such Secrets.`
  );
}
