import type { HelmInstall } from "../../clients/helm.ts";
import { UserError } from "../../config/errors.ts";
import { type ApiReader, type AppsApi, type Sleep, withRetries } from "./api.ts";
import {
  decodeRevision,
  deleteRevision,
  installLabel,
  isDeployed,
  isOwnRevision,
  isPending,
  listRevisions,
  listRevisionsAnywhere,
  type ReleaseRef,
  type Revision,
} from "./revisions.ts";
import { describeChange, podNetworkChanges } from "./values.ts";

/** A release with `lifecycle: bootstrap`, as the install step receives it. */
export type BootstrapRelease = Omit<HelmInstall, "labels">;

/** The clients that the install step uses. */
export interface InstallClients {
  readonly api: AppsApi;
  readonly helm: { install(release: HelmInstall): Promise<void> };
  readonly sleep: Sleep;
}

/**
 * Whether a bootstrap release has no history, or none but phoebe's own unfinished install.
 * Any other release belongs to someone else, even if it has failed.
 */
export function needsInstall(revisions: readonly Revision[]): boolean {
  return revisions.every(
    ({ number, status, metadata }) =>
      number === 1 && ["failed", "pending-install"].includes(status) && isOwnRevision(metadata),
  );
}

/** Installs a release if the API confirms that it is absent. Returns whether it did. */
export async function installIfAbsent(
  { api, helm, sleep }: InstallClients,
  release: BootstrapRelease,
): Promise<boolean> {
  const revisions = await withRetries(sleep, () => listRevisionsAnywhere(api, release));
  if (!needsInstall(revisions)) return false;

  // Uninstalling would delete CRDs and volumes. Without the record, Helm adopts what exists.
  for (const revision of revisions) await deleteRevision(api, revision);
  await helm.install({ ...release, labels: { [installLabel]: "true" } });
  return true;
}

/**
 * Deletes the pending revisions that a killed run left, because they block every Helm operation.
 * Call it only during an update: the stack's lock then rules out another run.
 */
async function clearPendingRevisions(api: AppsApi, release: ReleaseRef): Promise<void> {
  for (const revision of await listRevisions(api, release)) {
    if (isPending(revision) && isOwnRevision(revision.metadata))
      await deleteRevision(api, revision);
  }
}

/** Whether a release has a deployed revision. */
async function isInstalled(api: ApiReader, release: ReleaseRef): Promise<boolean> {
  return (await listRevisions(api, release)).some(isDeployed);
}

type ManagedRelease = ReleaseRef & { readonly values: Record<string, unknown> };

/** The plan has the same check, but may have been made while the release could not be read. */
function assertPodNetworkKept(release: ManagedRelease, revisions: readonly Revision[]): void {
  const deployed = revisions.find(isDeployed);
  const changes = deployed ? podNetworkChanges(decodeRevision(deployed), release.values) : [];
  const refusals = changes.filter(({ breaking }) => breaking).map(describeChange);
  if (refusals.length > 0)
    throw new UserError(`${release.namespace}/${release.name}: ${refusals.join("\n")}`);
}

/**
 * Prepares a managed release for the provider's operation.
 *
 * @throws {UserError} If the provider is about to create a release that has to be imported, or to
 * break the pod network.
 */
export async function prepareManagedRelease(
  { api, sleep }: Omit<InstallClients, "helm">,
  release: ManagedRelease,
  operation: "create" | "update",
): Promise<void> {
  if (operation === "create" && (await withRetries(sleep, () => isInstalled(api, release)))) {
    throw new UserError(
      `${release.namespace}/${release.name} is already installed, but could not be adopted when ` +
        "this run started. Resolve any warning about it, then run pulumi up again.",
    );
  }
  if (operation === "update")
    assertPodNetworkKept(release, await withRetries(sleep, () => listRevisions(api, release)));
  await withRetries(sleep, () => clearPendingRevisions(api, release));
}
