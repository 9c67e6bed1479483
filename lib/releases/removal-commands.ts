import type { ListedObject, Metadata } from "../clients/kubernetes/types.ts";
import { type Apps, releaseKeyOf } from "../config/apps/types.ts";
import { isWrittenByPulumi } from "./api.ts";
import { isPhoebeRevision } from "./revisions.ts";

/**
 * The resources for which no delete command is shown. Deleting a namespace or a CRD also deletes
 * its content, so that is never suggested.
 */
const skippedResources = ["namespaces", "customresourcedefinitions", "events"];

/**
 * Returns `helm` and `kubectl` commands with which the user can remove the apps that are no longer
 * declared. Pulumi itself leaves them in the cluster.
 */
export async function listAppRemovalCommands(
  api: { inventory(): Promise<readonly Omit<ListedObject, "path">[]> },
  { releases, manifests }: Pick<Apps, "releases" | "manifests">,
): Promise<string[]> {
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

  const commands = inventory.flatMap(({ plural, kind, metadata }) => {
    const { name, namespace = "", labels = {} } = metadata;
    const scope = namespace && ` -n ${namespace}`;
    if (labels.owner === "helm") {
      const isDeployedByPhoebe = labels.status === "deployed" && isPhoebeRevision(metadata);
      const isDeclared = declaredReleases.has(`${namespace}/${labels.name}`);
      return isDeployedByPhoebe && !isDeclared ? [`helm uninstall${scope} ${labels.name}`] : [];
    }
    if (skippedResources.includes(plural) || declaredObjects.has(`${kind} ${namespace}/${name}`))
      return [];
    return isPhoebeObject(metadata) ? [`kubectl delete${scope} ${plural} ${name}`] : [];
  });
  return commands.sort();
}

function isPhoebeObject(metadata: Metadata): boolean {
  return (
    isWrittenByPulumi(metadata) &&
    !metadata.annotations?.["meta.helm.sh/release-name"] &&
    !metadata.labels?.["kustomize.toolkit.fluxcd.io/name"]
  );
}
