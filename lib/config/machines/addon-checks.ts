/** Checks that no release repeats an add-on that Talos deploys itself. */
import { deploysCni, deploysCoreDns, deploysKubeProxy } from "../../machine-config/addons.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import { ConfigError, type Problem } from "../../util/config-error.ts";
import type { Release } from "../apps/types.ts";
import type { Patch } from "./patches.ts";

const addOns = [
  {
    name: "a CNI",
    isDeployed: deploysCni,
    keyPattern: "cni|KubeFlannelCNIConfig",
    isReplacedBy: ({ cni }: Release) => cni,
  },
  {
    name: "kube-proxy",
    isDeployed: deploysKubeProxy,
    keyPattern: "proxy|KubeProxyConfig",
    isReplacedBy: ({ values }: Release) => String(values.kubeProxyReplacement) === "true",
  },
  {
    name: "CoreDNS",
    isDeployed: deploysCoreDns,
    keyPattern: "coreDNS|KubeCoreDNSConfig",
    isReplacedBy: ({ chart }: Release) => chart === "coredns",
  },
];

/**
 * Refuses add-ons that both Talos and a release would deploy. Both maps are by hostname.
 *
 * @throws {ConfigError} Names the patch that enables each.
 */
export function checkTalosApps(
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Patch[]>,
  releases: readonly Release[],
): void {
  const installed = releases.filter(({ lifecycle }) => lifecycle !== "crds");
  const controlPlane = [...configs].filter(([, config]) => /^ +type: controlplane$/m.test(config));
  const problems = new Map<string, Problem>();
  for (const [hostname, config] of controlPlane) {
    const documents = documentsIn(config);
    for (const { name, isDeployed, keyPattern, isReplacedBy } of addOns) {
      const release = installed.find(isReplacedBy);
      if (!release || !isDeployed(documents)) continue;
      const path = findEnablingPatch(patches.get(hostname) ?? [], keyPattern);
      const detail = `Talos deploys ${name}, which ${release.folder} replaces. Remove one of them`;
      problems.set(path + name, { path, detail });
    }
  }
  if (problems.size > 0) throw new ConfigError("patches and apps", [...problems.values()]);
}

function findEnablingPatch(patches: readonly Patch[], keyPattern: string): string {
  const setting = new RegExp(`^[^#\\n]*\\b(${keyPattern})\\b`, "m");
  // The first patch is phoebe's own, which disables every add-on.
  return patches.slice(1).findLast(({ text }) => setting.test(text))?.file ?? "Talos's default";
}
