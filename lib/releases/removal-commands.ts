import type { ListedObject, Metadata } from "../clients/kubernetes/types.ts";
import { type Apps, releaseKeyOf } from "../config/apps/types.ts";
import { appFieldManager } from "./api.ts";
import { isInstalledByStep, isPhoebeRevision } from "./revisions.ts";

/**
 * The resources for which no delete command is shown. Deleting a namespace or a CRD also deletes
 * its content, so that is never suggested.
 */
const skippedResources = ["namespaces", "customresourcedefinitions", "events"];

/** Commands that remove what the stack's apps do not declare. */
export interface RemovalCommands {
  /** For the apps that are no longer declared. */
  readonly appRemovals: readonly string[];
  /**
   * For the other releases that Pulumi has installed. Helm's records do not show whether one was an
   * app, or is a resource of the user's program.
   */
  readonly possibleAppRemovals: readonly string[];
}

/**
 * Returns `helm` and `kubectl` commands with which the user can remove the apps that are no longer
 * declared. Pulumi itself leaves them in the cluster.
 */
export async function listAppRemovalCommands(
  api: { inventory(): Promise<readonly Omit<ListedObject, "path">[]> },
  { releases, manifests }: Pick<Apps, "releases" | "manifests">,
): Promise<RemovalCommands> {
  const inventory = await api.inventory();
  const declaredReleases = new Set(releases.map(releaseKeyOf));
  const declaredObjects = new Set(
    // The API server drops the namespace of a cluster-scoped custom resource.
    manifests
      .flatMap(({ objects }) => objects)
      .flatMap(({ kind, metadata: { name, namespace } }) => [
        `${kind} /${name}`,
        `${kind} ${namespace}/${name}`,
      ]),
  );

  const leftReleases = inventory
    .map(({ metadata }) => metadata)
    .filter((metadata) => isDeployedRevision(metadata) && isPhoebeRevision(metadata))
    .filter(({ namespace, labels }) => !declaredReleases.has(`${namespace}/${labels?.name}`));
  const leftObjects = inventory.filter(
    ({ plural, kind, metadata }) =>
      isPhoebeObject(metadata) &&
      !skippedResources.includes(plural) &&
      !declaredObjects.has(`${kind} ${metadata.namespace ?? ""}/${metadata.name}`),
  );

  const uninstall = (revision: Metadata) =>
    `helm uninstall${scopeOf(revision)} ${revision.labels?.name}`;
  const deletions = leftObjects.map(
    ({ plural, metadata }) =>
      `kubectl delete${scopeOf(metadata)} ${plural} ${asOperand(metadata.name)}`,
  );
  return {
    appRemovals: [...leftReleases.filter(isInstalledByStep).map(uninstall), ...deletions].sort(),
    possibleAppRemovals: leftReleases
      .filter((revision) => !isInstalledByStep(revision))
      .map(uninstall)
      .sort(),
  };
}

/** Quotes a name for a shell. That of a Role, for example, can have any character but "/" and "%". */
function asOperand(name: string): string {
  if (/^\w[\w.:-]*$/.test(name)) return name;
  return `-- '${name.replaceAll("'", "'\\''")}'`;
}

const scopeOf = ({ namespace }: Metadata) => (namespace ? ` -n ${namespace}` : "");

const isDeployedRevision = ({ labels }: Metadata) =>
  labels?.owner === "helm" && labels.status === "deployed";

/** The objects of the user's program have the provider's default field manager. */
function isPhoebeObject(metadata: Metadata): boolean {
  return (
    (metadata.managedFields ?? []).some(({ manager }) => manager === appFieldManager) &&
    !metadata.annotations?.["meta.helm.sh/release-name"] &&
    !metadata.labels?.["kustomize.toolkit.fluxcd.io/name"]
  );
}
