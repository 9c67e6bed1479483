/** What Talos runs in a cluster by itself, unless a release takes its place. */
import type { Release } from "./apps.ts";
import { ConfigError, type Problem } from "./errors.ts";
import { valueAt } from "./immutable.ts";
import { documentsIn } from "./machine-config.ts";
import type { Patch } from "./patches.ts";

type Documents = ReadonlyMap<string, unknown>;

/** Whether Talos brings the network, by the machine config of a control plane node. */
export const bringsNetwork = (config: Documents) =>
  valueAt(config, ["KubeFlannelCNIConfig"]) !== undefined ||
  (valueAt(config, ["cluster.network"]) !== undefined &&
    valueAt(config, ["cluster.network.cni.name"]) !== "none");

export const bringsProxy = (config: Documents) =>
  valueAt(config, ["KubeProxyConfig.enabled"]) !== false &&
  valueAt(config, ["cluster.proxy.disabled"]) !== true;

/** Whether Talos deploys CoreDNS. */
export const bringsDns = (config: Documents) =>
  valueAt(config, ["KubeCoreDNSConfig.enabled"]) !== false &&
  valueAt(config, ["cluster.coreDNS.disabled"]) !== true;

const apps = [
  {
    name: "a network",
    isBrought: bringsNetwork,
    key: "cni|KubeFlannelCNIConfig",
    isReplacedBy: ({ cni }: Release) => cni,
  },
  {
    name: "kube-proxy",
    isBrought: bringsProxy,
    key: "proxy|KubeProxyConfig",
    isReplacedBy: ({ values }: Release) => String(values.kubeProxyReplacement) === "true",
  },
  {
    name: "CoreDNS",
    isBrought: bringsDns,
    key: "coreDNS|KubeCoreDNSConfig",
    isReplacedBy: ({ chart }: Release) => chart === "coredns",
  },
];

/** Refuses what both Talos and a release would run. */
export function checkTalosApps(
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Patch[]>,
  releases: readonly Release[],
): void {
  const problems = new Map<string, Problem>();
  for (const [hostname, config] of configs) {
    if (!/^ +type: controlplane$/m.test(config)) continue; // a worker brings none
    const documents = documentsIn(config);
    for (const { name, isBrought, key, isReplacedBy } of apps) {
      const release = releases.find(isReplacedBy);
      if (!release || !isBrought(documents)) continue;
      const [, ...written] = patches.get(hostname) ?? []; // the first is phoebe's own, which switches all of them off
      const path =
        written.findLast(({ text }) => new RegExp(`^[^#\\n]*\\b(${key})\\b`, "m").test(text))
          ?.file ?? "Talos's default";
      problems.set(path + name, {
        path,
        repair: `Talos runs ${name}, and ${release.folder} is to take its place. Keep only one of them`,
      });
    }
  }
  if (problems.size > 0) throw new ConfigError("patches and apps", [...problems.values()]);
}
