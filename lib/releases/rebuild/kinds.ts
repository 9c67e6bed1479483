/** The kinds that a cluster serves, each as `<apiVersion>/<kind>`, such as `apps/v1/Deployment`. */
import { fieldAt, listAt, stringAt } from "../../config/apps/documents.ts";
import type { KubernetesObject } from "../../config/apps/types.ts";
import { minorOf } from "../../util/versions.ts";
import { isCrd } from "../objects.ts";
import table from "./stable-kinds.json" with { type: "json" };

/** Returns an object's kind. */
export const qualifiedKindOf = ({ apiVersion, kind }: KubernetesObject) => `${apiVersion}/${kind}`;

/**
 * Returns the kinds that Kubernetes serves by default. The table lists what each minor version
 * added, and its first entry also stands for older versions. `npm run generate:removed` updates it.
 */
export function builtInKinds(kubernetesVersion: string): string[] {
  return Object.entries<string[]>(table)
    .filter(([minor], index) => index === 0 || minorOf(minor) <= minorOf(kubernetesVersion))
    .flatMap(([, kinds]) => kinds);
}

/** Returns the kinds that the CRDs among the objects serve. */
export function kindsDefinedBy(objects: readonly KubernetesObject[]): string[] {
  return objects.filter(isCrd).flatMap((crd) => {
    const [group, kind] = [stringAt(crd, "spec.group"), stringAt(crd, "spec.names.kind")];
    return listAt(crd, "spec.versions")
      .filter((version) => fieldAt(version, "served") !== false)
      .map((version) => `${group}/${stringAt(version, "name")}/${kind}`);
  });
}
