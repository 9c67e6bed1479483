/**
 * Bootstrap manifests are the Kubernetes objects in a control plane node's machine config. Talos
 * creates each object once, and never updates it. rollout/actions/update-manifests.ts applies all
 * of them again in a Kubernetes upgrade, and otherwise those that an edit has changed.
 */

import { deploysCni, deploysCoreDns, deploysKubeProxy } from "./addons.ts";
import { factAbout, isWithin, overlaps } from "./lookup.ts";
import { changesBetween, documentsIn, type SettingChange } from "./parse.ts";
import { readAll, readSetting } from "./read.ts";

/**
 * Names the manifests that a Kubernetes upgrade re-applies, except for the RBAC rules and the
 * bootstrap token that every Talos cluster has.
 *
 * @param machineConfig - The config that a control plane node runs at the time of the upgrade.
 */
export function bootstrapManifests(machineConfig: string): string[] {
  const documents = documentsIn(machineConfig);
  const hasCustomCni = readSetting(documents, "cniName") === "custom";

  return [
    ...(deploysCni(documents) && !hasCustomCni ? ["Flannel"] : []),
    ...(deploysKubeProxy(documents) ? ["kube-proxy"] : []),
    ...(deploysCoreDns(documents) ? ["CoreDNS"] : []),
    ...readAll(documents, "unnamedManifestUrls").map(shortenUrl),
    ...readAll(documents, "manifestNames").map(String),
  ];
}

/** Whether a config change may alter an object: it edits a manifest, or what Talos puts into one. */
export const mayAlterManifests = (change: SettingChange): boolean =>
  isManifestChange(change) ||
  (["endpoint", "kubePrism", "apiServerPort", "podSubnets"] as const).some((name) =>
    overlaps(change.path, name),
  );

/** Whether a config change edits a bootstrap manifest, or the settings of one. */
export function isManifestChange({ path }: SettingChange): boolean {
  return factAbout(path, "manifest") === true;
}

/** Lists the edits of bootstrap manifests in a config, apart from kube-proxy's version. */
export const manifestEditsIn = (active: string, config: string): SettingChange[] =>
  changesBetween(active, config).filter(
    (change) => isManifestChange(change) && !isWithin(change.path, "proxyImage"),
  );

/** Keeps the host and the file name, because the rest of a URL may hold credentials. */
function shortenUrl(text: unknown): string {
  const url = URL.parse(String(text));
  if (!url) return "an external manifest";
  const file = /[^/]+\.(ya?ml|json)$/.exec(url.pathname)?.[0];
  return `${file ?? "a manifest"} from ${url.host}`;
}
