import { parseAllDocuments } from "yaml";
import { runProgram } from "../clients/process.ts";
import type { Cluster } from "../config/schema.ts";
import type { Bundle } from "../config/secrets.ts";

/** Parses a machine config independently of the code under test. */
export const parseConfig = (text: string) =>
  (parseAllDocuments(text) as { toJS(): unknown }[]).map((document) => document.toJS());

/** What talosctl makes with the real secrets. */
export function generateWithTalosctl(
  stack: Omit<Cluster, "nodes">,
  role: string,
  texts: readonly string[],
  bundle: Bundle,
): Promise<string> {
  return runProgram(
    "talosctl",
    [
      ...[
        "gen",
        "config",
        stack.clusterName,
        stack.endpoint,
        "--with-secrets",
        "/dev/stdin",
        "--talos-version",
        stack.talosContract,
      ],
      ...[
        "--kubernetes-version",
        stack.kubernetesVersion.slice(1),
        "--output-types",
        role,
        "--output",
        "-",
        "--with-docs=false",
        "--with-examples=false",
      ],
      ...texts.flatMap((text) => [
        `--config-patch-${role === "worker" ? "worker" : "control-plane"}`,
        text,
      ]),
    ],
    { inputs: [JSON.stringify(bundle)] },
  );
}
