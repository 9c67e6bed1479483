/**
 * Bootstrap manifests are the Kubernetes objects in a control plane node's machine config. Talos
 * creates each object once. Only `talosctl upgrade-k8s` applies it again, and then overwrites the
 * fields that the manifest sets, whoever manages them.
 */

import { valueAt } from "../util/yaml.ts";
import { deploysCni, deploysCoreDns, deploysKubeProxy } from "./addons.ts";
import { type Change, documentsIn } from "./parse.ts";

const manifestPaths = [
  "cluster.inlineManifests",
  "cluster.extraManifests",
  "cluster.extraManifestHeaders",
  "cluster.network.cni",
  "cluster.proxy",
  "cluster.coreDNS",
  "KubeInlineManifestConfig",
  "KubeExternalManifestConfig",
  "KubeFlannelCNIConfig",
  "KubeProxyConfig",
  "KubeCoreDNSConfig",
];

/**
 * Names the manifests that a Kubernetes upgrade re-applies, except for the RBAC rules and the
 * bootstrap token that every Talos cluster has.
 *
 * @param machineConfig - The config that a control plane node runs at the time of the upgrade.
 */
export function bootstrapManifests(machineConfig: string): string[] {
  const documents = documentsIn(machineConfig);
  const v1alpha1 = documents.get(""); // the only document without a kind
  const cluster = valueAt(v1alpha1, "cluster");
  const listAt = (...keys: string[]) => [valueAt(cluster, ...keys) ?? []].flat();
  const hasCustomCni = valueAt(cluster, "network", "cni", "name") === "custom";
  const manifestDocuments = [...documents.values()].filter((document) =>
    /^Kube(Inline|External)ManifestConfig$/.test(String(valueAt(document, "kind"))),
  );

  return [
    ...(deploysCni(documents) && !hasCustomCni ? ["Flannel"] : []),
    ...(deploysKubeProxy(documents) ? ["kube-proxy"] : []),
    ...(deploysCoreDns(documents) ? ["CoreDNS"] : []),
    ...[...listAt("network", "cni", "urls"), ...listAt("extraManifests")].map(shortenUrl),
    ...[...listAt("inlineManifests"), ...manifestDocuments].map((manifest) =>
      String(valueAt(manifest, "name")),
    ),
  ];
}

/**
 * Whether a config change affects a bootstrap manifest. Objects that already exist get such a
 * change only with the next Kubernetes upgrade.
 */
export function isManifestChange({ path }: Change): boolean {
  return manifestPaths.some((prefix) => `${path.join(".")}.`.startsWith(`${prefix}.`));
}

/** Keeps the host and the file name, because the rest of a URL may hold credentials. */
function shortenUrl(text: unknown): string {
  const url = URL.parse(String(text));
  if (!url) return "an external manifest";
  const file = /[^/]+\.(ya?ml|json)$/.exec(url.pathname)?.[0];
  return `${file ?? "a manifest"} from ${url.host}`;
}
