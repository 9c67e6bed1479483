/**
 * Finds the history that describes what runs of a release. Flux may store it in any namespace, but
 * a Secret in any namespace can also claim to be that history.
 */

import {
  authorOf,
  decodeRevision,
  isDeployed,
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
import type { ApiReader } from "./api.ts";
import { findOwner, isSuspended, originLabel, type StoredRelease } from "./flux/owner.ts";
import type { LiveManifest } from "./objects.ts";
import { isAsDeclared } from "./values.ts";

/** A release's revisions, newest first, and who owns the release. */
export interface History {
  /** The revisions that describe what runs. */
  readonly revisions: readonly Revision[];
  /** The revisions that the Helm CLI and Pulumi see. They are outdated if Flux keeps its own. */
  readonly own: readonly Revision[];
  /** The HelmRelease that has taken the release over, or is about to. */
  readonly helmRelease?: LiveManifest;
  /** Whether Flux has applied what runs. */
  readonly isOfFlux: boolean;
  /** Whether a bootstrap release has to be installed. */
  readonly isAbsent: boolean;
}

/**
 * Whether there are no revisions, or only an unfinished first install by phoebe. Any other release
 * belongs to someone else, even if it has failed.
 */
function needsInstall(revisions: readonly Revision[]): boolean {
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
  { revisions: [first, ...later], isOfFlux }: History,
): Promise<boolean> {
  if (!release.cni || isOfFlux || first?.number !== 1 || later.length > 0) return false;
  if (!isInstalledByStep(first.metadata) || isAsDeclared(decodeRevision(first), release))
    return false;
  return (await listNodes(api as KubernetesClient)).every(isNewNode);
}

/**
 * Reads a release's history: from where its HelmRelease keeps it, or else from its declared
 * `storageNamespace`, or else from its own namespace. A tenant can choose none of these.
 */
export async function readHistory(api: ApiReader, release: StoredRelease): Promise<History> {
  return (await readWithOwner(api, release)).history;
}

/**
 * Reads the history of a release that phoebe installs if it is absent.
 *
 * @throws {UserError} If the release seems absent, but a Secret elsewhere may be its history.
 */
export async function readBootstrapHistory(
  api: ApiReader,
  release: StoredRelease,
): Promise<History> {
  const { history, owner } = await readWithOwner(api, release);
  const isStorageKnown = owner ? owner.helmRelease : release.storageNamespace;
  if (!history.isAbsent || isStorageKnown) return history;

  const seen = [release.namespace, release.storageNamespace, owner?.storage.namespace];
  const claim = (await listRevisionsAnywhere(api, release.name))
    .filter(({ metadata }) => !seen.includes(metadata.namespace))
    .find((revision) => claimsNamespace(revision, release.namespace));
  if (!claim) return history;
  const problem = describeClaim(release, claim.metadata, owner !== undefined);
  throw new UserError(withCheckName("helm-storage", problem));
}

async function readWithOwner(api: ApiReader, release: StoredRelease) {
  const { namespace, name, storageNamespace = namespace } = release;
  const own = await listRevisions(api, release);
  const listElsewhere = async (storage: ReleaseRef) => {
    if (storage.namespace === namespace && storage.name === name) return undefined;
    const stored = await listRevisions(api, storage);
    return stored.filter((revision) => decodeRevision(revision).namespace === namespace);
  };
  const declared = (await listElsewhere({ namespace: storageNamespace, name })) ?? [];
  const known = [...declared, ...own];
  const owner = await findOwner(api, release, known.find(isDeployed) ?? known[0]);
  const { helmRelease, hasApplied = false } = owner ?? {};
  const ofFlux = owner ? ((await listElsewhere(owner.storage)) ?? own) : [];

  // Flux's labels stay on the objects of a release that was taken back, and upgraded since.
  const isTakenBack = (!helmRelease || isSuspended(helmRelease)) && isNewer(own, ofFlux);
  const revisions =
    [isTakenBack ? own : ofFlux, declared, own].find((each) => !needsInstall(each)) ?? known;
  const isLabeled = hasApplied && helmRelease !== undefined && !isTakenBack;
  const isOfFlux = isLabeled || (revisions[0] && authorOf(revisions[0])) === "helm-controller";
  const isAbsent = !isOfFlux && needsInstall(revisions);
  const history: History = { revisions, own, helmRelease, isOfFlux, isAbsent };
  return { history, owner };
}

/** Whether both histories have a revision, and the first history has the most recent one. */
const isNewer = ([a]: readonly Revision[], [b]: readonly Revision[]) =>
  Date.parse(a?.metadata.creationTimestamp ?? "") > Date.parse(b?.metadata.creationTimestamp ?? "");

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
