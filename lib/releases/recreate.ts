/**
 * Advice for a change that Helm can make only after the user has deleted some objects. A deletion
 * starts an outage that only the change ends. So one command deletes all of a release's objects that
 * are in the way, and the command is printed only if the change would then pass.
 */

import pMap from "p-map";
import { fieldAt } from "../config/apps/documents.ts";
import { identityOf, type KubernetesObject, type Release } from "../config/apps/types.ts";
import { orUnknown } from "../rollout/model/wait.ts";
import { docLink } from "../util/paths.ts";
import { quoteIfUnusual } from "../util/quote.ts";
import type { AppsApi } from "./api.ts";
import { describeObject } from "./diff.ts";
import { judgeRecreation } from "./dry-run.ts";
import { findObject, isBuiltIn } from "./objects.ts";

/** The kinds that can be deleted and created again without losing data. */
const statelessKinds =
  /^(Deployment|DaemonSet|Job|Service|ServiceAccount|ConfigMap|PodDisruptionBudget|(Cluster)?Role(Binding)?|\w+Class)$/;

/**
 * Lists the reasons against deleting these objects, of which a failed request is one.
 *
 * @param inTheWay - The objects to delete, as the chart renders them.
 * @param applied - All objects that the change creates or updates.
 */
export async function findObjections(
  api: AppsApi,
  release: Release,
  inTheWay: readonly KubernetesObject[],
  applied: readonly KubernetesObject[],
): Promise<string[]> {
  const ofObjects = await pMap(inTheWay, (object) => objectionsTo(api, release, object), {
    concurrency: 8,
  });
  return [...ofObjects.flat(), ...(await findTakenAddresses(api, release, inTheWay, applied))];
}

async function objectionsTo(api: AppsApi, release: Release, object: KubernetesObject) {
  const shown = describeObject(object, release.namespace);
  if (!isBuiltIn(object) || !statelessKinds.test(object.kind)) return [`${shown} may hold data`];
  const { namespace = "", name } = object.metadata;
  if (/[^\w.:-]/.test(namespace + name)) return [`the name of ${shown} is not safe in a shell`];
  const live = (await orUnknown(findObject(api, object)))?.live;
  if (!live) return [`${shown} cannot be read`];
  const owner = otherOwnerOf(live, release);
  if (owner) return [`${shown} belongs to ${owner}`];
  const verdict = await judgeRecreation(api, object, live);
  return "reason" in verdict
    ? [`a dry run could not create ${shown} again (${verdict.reason})`]
    : [];
}

/** Says who else would restore a deleted object, or would later delete its replacement. */
function otherOwnerOf({ metadata }: KubernetesObject, release: Release): string | undefined {
  const keys = { ...metadata.labels, ...metadata.annotations };
  const name = keys["meta.helm.sh/release-name"];
  const namespace = keys["meta.helm.sh/release-namespace"];
  if (name === release.name && namespace === release.namespace) return undefined;
  if (name) return `the release ${quoteIfUnusual(`${namespace}/${name}`)}`;
  if ("kustomize.toolkit.fluxcd.io/name" in keys) return "Flux";
  if ("argocd.argoproj.io/tracking-id" in keys) return "Argo CD";
  return "ownerReferences" in metadata ? "a controller" : undefined;
}

/** Finds the remaining Services that have an address which the chart asks for. A dry run does not. */
async function findTakenAddresses(
  api: AppsApi,
  { namespace }: Release,
  deleted: readonly KubernetesObject[],
  applied: readonly KubernetesObject[],
): Promise<string[]> {
  const addressOf = (service: KubernetesObject) => fieldAt(service, "spec.clusterIP") || "None";
  const pinned = applied.filter((each) => each.kind === "Service" && addressOf(each) !== "None");
  if (pinned.length === 0) return [];
  const list = await orUnknown(api.get<{ items: KubernetesObject[] }>("/api/v1/services"));
  if (!list) return ["the Services cannot be read"];
  const services = list.items.map((each) => ({ ...each, apiVersion: "v1", kind: "Service" }));
  return pinned.flatMap((service) => {
    const holder = services.find((each) => addressOf(each) === addressOf(service));
    if (!holder || [service, ...deleted].map(identityOf).includes(identityOf(holder))) return [];
    return `${describeObject(service, namespace)} needs the address of ${describeObject(holder, namespace)}`;
  });
}

/** Says how to delete the objects and what that costs, or why they have to stay. */
export function describeRecreation(
  release: Release,
  objects: readonly KubernetesObject[],
  objections: readonly string[],
): string {
  const guide = `See ${docLink("guides/add-an-app.md#replace-existing-objects")}.`;
  if (objections.length > 0)
    return `Do not delete anything yet: ${objections.join("; ")}. ${guide}`;

  const byNamespace = Map.groupBy(
    objects,
    ({ metadata }) => metadata.namespace ?? release.namespace,
  );
  const commands = [...byNamespace].map(([namespace, group]) => {
    const names = group.map(({ kind, metadata }) => `${kind.toLowerCase()}/${metadata.name}`);
    return `kubectl delete -n ${namespace} ${names.join(" ")}`;
  });
  return (
    "If the change is intended, Helm has to create the objects again. That loses any edits made " +
    `to them by hand, and ${outageOf(release)} until the release is ready. First apply all your ` +
    `other edits without this one. Then delete the objects (${commands.join(" && ")}), and apply ` +
    `this edit right away. ${guide}`
  );
}

function outageOf({ cni, name }: Release): string {
  if (cni) return "can take down the pod network";
  return name.endsWith("coredns") ? "takes down the cluster's DNS" : "interrupts what they do";
}
