/** Checks that no release repeats an add-on that Talos deploys itself. */

import { deploysCni, deploysCoreDns, deploysKubeProxy } from "../../machine-config/addons.ts";
import { pathsOf } from "../../machine-config/lookup.ts";
import { documentsIn } from "../../machine-config/parse.ts";
import type { SettingName } from "../../machine-config/settings.ts";
import { assertNoProblems, type Problem } from "../../util/config-error.ts";
import type { Clash } from "../apps/leave-out.ts";
import type { AddOn, Release } from "../apps/types.ts";
import { overrideFor, withCheckName } from "../checks.ts";
import { hasOverride } from "../overrides.ts";
import type { Cluster } from "../schema.ts";
import type { Patch } from "./patches.ts";

const addOns = [
  {
    name: "a CNI",
    subject: "cni",
    isDeployed: deploysCni,
    setting: "cni",
    isReplacedBy: ({ cni }: Release) => cni,
  },
  {
    name: "kube-proxy",
    subject: "kube-proxy",
    isDeployed: deploysKubeProxy,
    setting: "proxy",
    isReplacedBy: ({ values }: Release) => String(values.kubeProxyReplacement) === "true",
  },
  {
    name: "CoreDNS",
    subject: "coredns",
    isDeployed: deploysCoreDns,
    setting: "coreDns",
    isReplacedBy: ({ chart }: Release) => chart === "coredns",
  },
] as const;

/**
 * Refuses add-ons that both Talos and a release would deploy. Both maps are by hostname.
 *
 * @returns The clashes that a commit to Flux's files can cause. Those must not invalidate the stack.
 * @throws {ConfigError} Names the patch that enables each.
 */
export function checkTalosApps(
  { nodes, allow }: Pick<Cluster, "nodes" | "allow">,
  configs: ReadonlyMap<string, string>,
  patches: ReadonlyMap<string, readonly Patch[]>,
  releases: readonly Release[],
): Clash[] {
  const clashes: Clash[] = [];
  const installed = releases.filter(({ lifecycle }) => lifecycle !== "crds");
  const problems: Problem[] = [];
  for (const { hostname } of nodes.filter(({ role }) => role === "controlplane")) {
    const documents = documentsIn(configs.get(hostname) ?? "");
    for (const { name, subject, isDeployed, setting, isReplacedBy } of addOns) {
      const release = installed.find(isReplacedBy);
      const override = overrideFor("duplicate-add-on", subject);
      if (!release || !isDeployed(documents) || hasOverride({ allow }, override)) continue;
      const path = findEnablingPatch(patches.get(hostname) ?? [], setting);
      const detail =
        `Talos deploys ${name}, which ${release.folder} replaces. Remove one of them. If you need ` +
        `both, add ${override} to phoebe:allow`;
      // Only phoebe's own files say that a release is the CNI.
      if (release.lifecycle === "managed" || subject === "cni") problems.push({ path, detail });
      else clashes.push({ release, addOn: subject, cause: `${path}: ${detail}` });
    }
  }
  assertNoProblems(withCheckName("duplicate-add-on", "patches and apps"), problems);
  return clashes;
}

/** Whether Talos deploys an add-on with this machine config. */
export const deploysAddOn = (config: string, addOn: AddOn): boolean =>
  addOns.some(({ subject, isDeployed }) => subject === addOn && isDeployed(documentsIn(config)));

function findEnablingPatch(patches: readonly Patch[], name: SettingName): string {
  const keys = pathsOf(name).map((path) => path.split(".").at(-1));
  const setting = new RegExp(`^[^#\\n]*\\b(${keys.join("|")})\\b`, "m");
  // The first patch is phoebe's own, which disables every add-on.
  return patches.slice(1).findLast(({ text }) => setting.test(text))?.file ?? "Talos's default";
}
