import type { ListedObject, Metadata } from "../clients/kubernetes/types.ts";
import { type Apps, releaseKeyOf } from "../config/apps/types.ts";
import { appFieldManager, isWrittenByPulumi } from "./api.ts";
import { isInstalledByStep, isPhoebeRevision } from "./revisions.ts";

/**
 * The resources for which no delete command is shown. Deleting a namespace or a CRD also deletes
 * its content, so that is never suggested.
 */
const skippedResources = ["namespaces", "customresourcedefinitions"];

/** The resources that a kubelet can create or update, with any labels and field manager. */
const kubeletResources = [
  "certificatesigningrequests",
  "csinodes",
  "events",
  "leases",
  "nodes",
  "podcertificaterequests",
  "pods",
  "resourceslices",
];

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
 *
 * An object's writer chooses its labels and field managers, and the user runs the commands as an
 * administrator. So a namespaced object counts only if Pulumi has also written its Namespace.
 */
export async function listAppRemovalCommands(
  api: { inventory(): Promise<readonly ListedObject[]> },
  { releases, manifests }: Pick<Apps, "releases" | "manifests">,
): Promise<RemovalCommands> {
  const all = await api.inventory();
  const ownNamespaces = all
    .filter((object) => isCore(object, "namespaces") && isWrittenByPulumi(object.metadata))
    .map(({ metadata }) => metadata.name);
  const inventory = all.filter(
    ({ plural, metadata: { namespace } }) =>
      !kubeletResources.includes(plural) && (!namespace || ownNamespaces.includes(namespace)),
  );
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
    .filter((object) => isCore(object, "secrets"))
    .map(({ metadata }) => metadata)
    .filter((metadata) => isDeployedRevision(metadata) && isPhoebeRevision(metadata))
    .filter(({ namespace, labels }) => !declaredReleases.has(`${namespace}/${labels?.name}`));
  const leftObjects = inventory.filter(
    ({ plural, kind, metadata }) =>
      isPhoebeObject(metadata) &&
      !skippedResources.includes(plural) &&
      // A line break in the name would let the name pose as another command.
      !/[\p{Cc}\p{Zl}\p{Zp}]/u.test(metadata.name) &&
      !declaredObjects.has(`${kind} ${metadata.namespace ?? ""}/${metadata.name}`),
  );

  const uninstall = (revision: Metadata) =>
    `helm uninstall${scopeOf(revision)} ${revision.labels?.name}`;
  const deletions = leftObjects.map(
    ({ metadata, ...collection }) =>
      `kubectl delete${scopeOf(metadata)} ${resourceOf(collection)} ${asOperand(metadata.name)}`,
  );
  return {
    appRemovals: [...leftReleases.filter(isInstalledByStep).map(uninstall), ...deletions].sort(),
    possibleAppRemovals: leftReleases
      .filter((revision) => !isInstalledByStep(revision))
      .map(uninstall)
      .sort(),
  };
}

const isCore = ({ path }: ListedObject, plural: string) => path === `/api/v1/${plural}`;

/** Returns `<plural>.<group>`. Without the group, kubectl may pick another kind of that name. */
function resourceOf({ path, plural }: Pick<ListedObject, "path" | "plural">): string {
  const group = /^\/apis\/([^/]+)/.exec(path)?.[1];
  return group ? `${plural}.${group}` : plural;
}

/** Quotes a name for a shell. That of a Role, for example, can have any character but "/" and "%". */
function asOperand(name: string): string {
  if (/^\w[\w.:-]*$/.test(name)) return name;
  return `-- '${name.replaceAll("'", "'\\''")}'`;
}

const scopeOf = ({ namespace }: Metadata) => (namespace ? ` -n ${namespace}` : "");

const isDeployedRevision = ({ labels }: Metadata) =>
  labels?.owner === "helm" && labels.status === "deployed" && Boolean(labels.name);

/**
 * Whether phoebe has applied an object. The objects of the user's program have the provider's
 * default field manager, and a write to `status` can come from a kubelet.
 */
function isPhoebeObject(metadata: Metadata): boolean {
  return (
    (metadata.managedFields ?? []).some(
      ({ manager, subresource }) => manager === appFieldManager && !subresource,
    ) &&
    !metadata.annotations?.["meta.helm.sh/release-name"] &&
    !metadata.labels?.["kustomize.toolkit.fluxcd.io/name"]
  );
}
