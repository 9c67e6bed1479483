import { keyOf } from "../config/apps.ts";
import type { OpenedStack } from "../config/load.ts";
import type { Kubernetes, Listed } from "./kubernetes.ts";

/** With a namespace or a definition everything would go that is in it. */
const passedOver = ["namespaces", "customresourcedefinitions", "events"];

/** The commands that remove what is no longer declared, since Pulumi deletes nothing in a cluster. */
export async function forgottenApps(
  kubernetes: Kubernetes,
  { releases, manifests }: OpenedStack,
): Promise<string[]> {
  const declared = new Set(
    // The cluster has one without its namespace where the kind has none.
    manifests.flatMap(({ objects }) =>
      objects.flatMap(({ kind, metadata: { name, namespace } }) => [
        `${kind} /${name}`,
        `${kind} ${namespace}/${name}`,
      ]),
    ),
  );
  const isOurs = ({ metadata }: Listed) =>
    metadata.managedFields?.some(({ manager }) => manager?.startsWith("pulumi"));
  const ours = (await kubernetes.inventory()).filter(
    (object) => isOurs(object) && !passedOver.includes(object.plural),
  );
  const commands = ours.flatMap(
    ({ plural, kind, metadata: { name, namespace, labels = {}, annotations = {} } }) => {
      const scope = namespace ? ` -n ${namespace}` : "";
      if (
        annotations["meta.helm.sh/release-name"] ||
        declared.has(`${kind} ${namespace ?? ""}/${name}`)
      )
        return [];
      if (labels.owner !== "helm") return [`kubectl delete${scope} ${plural} ${name}`];
      const isDeclared = releases.some(
        (release) => keyOf(release) === `${namespace}/${labels.name}`,
      );
      return isDeclared || labels.status !== "deployed"
        ? []
        : [`helm uninstall${scope} ${labels.name}`];
    },
  );
  return commands.sort();
}
