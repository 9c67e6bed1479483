import { parseAllDocuments } from "yaml";
import type { Cluster } from "../../lib/config/schema.ts";
import type { Bundle } from "../../lib/config/secrets/bundle.ts";
import { runTool } from "./programs.ts";

/** Parses a machine config independently of the code under test. */
export const parseConfig = (text: string) =>
  (parseAllDocuments(text) as { toJS(): unknown }[]).map((document) => document.toJS());

/** Runs `talosctl gen config` directly, as a reference to compare phoebe's rendering with. */
export function generateWithTalosctl(
  stack: Omit<Cluster, "nodes">,
  role: string,
  patches: readonly string[],
  bundle: Bundle,
): Promise<string> {
  const patchFlag = `--config-patch-${role === "worker" ? "worker" : "control-plane"}`;
  const flags = [
    "--with-secrets=/dev/stdin",
    `--talos-version=${stack.talosContract}`,
    `--kubernetes-version=${stack.kubernetesVersion.slice(1)}`,
    `--output-types=${role}`,
    "--output=-",
    "--with-docs=false",
    "--with-examples=false",
    ...patches.flatMap((patch) => [patchFlag, patch]),
  ];
  const args = ["gen", "config", stack.clusterName, stack.endpoint, ...flags];
  return runTool("talosctl", args, { inputs: [JSON.stringify(bundle)] });
}
