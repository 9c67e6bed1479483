/** What the machine configs of a cluster say, and what its nodes add to that. */

import { inParallel, runProgram } from "../../clients/process.ts";
import { parseWith, UserError } from "../errors.ts";
import { contentsIn } from "../machine-config.ts";
import { placeholdersBySecret as placesBySecret } from "../placeholders.ts";
import type { Node, Role } from "../schema.ts";
import { type Bundle, bundleSchema } from "../secrets.ts";
import { parseDocuments, parseYaml, replaceScalars, valueAt } from "../yaml.ts";
import type { Documents } from "./layers.ts";

/** A machine config as it was found. Only a node that runs knows the rest. */
export interface FoundConfig {
  /** The file, or the node's address. */
  readonly source: string;
  readonly text: string;
  readonly hostname?: string;
  readonly address?: string;
  readonly arch?: Node["arch"];
  readonly talosVersion?: string;
  /** Where Talos thinks that it runs: metal, nocloud, … */
  readonly platform?: string;
  /** Its schematic's ID, and the text if its image has that. */
  readonly schematic?: { readonly id: string; readonly text?: string };
}

export interface ReadConfig extends FoundConfig {
  readonly hostname: string;
  readonly role: Role;
  /** The cluster's secrets have the names of their places, such as <certs.os.key>. */
  readonly documents: Documents;
}

/** Reads machine configs, and the secrets of their cluster. */
export async function readConfigs(
  found: readonly FoundConfig[],
): Promise<{ nodes: ReadConfig[]; bundle: Bundle }> {
  // Talos writes them in its own way: durations, sizes and modes are then alike.
  const texts = await inParallel(found, 2, (one) =>
    runProgram("talosctl", ["machineconfig", "patch", "/dev/stdin", "--patch", "machine: {}"], {
      inputs: [configIn(one)],
    }).catch(({ message }: Error) => {
      throw new UserError(`${one.source} is no machine config that talosctl reads: ${message}`);
    }),
  );
  const controlPlane = texts.find((text) => /^ +type: controlplane$/m.test(text));
  if (!controlPlane)
    throw new UserError(
      "The cluster's secrets are in the machine config of a control plane node, and none was given.",
    );
  const args = ["gen", "secrets", "--from-controlplane-config", "/dev/stdin", "--output-file", "-"];
  const secrets = parseYaml(
    "the secrets",
    await runProgram("talosctl", args, { inputs: [controlPlane] }),
    { secret: true },
  );
  const bundle = parseWith(
    bundleSchema,
    secrets,
    "the secrets in the control plane's machine config",
    { secret: true },
  );
  const names = placesBySecret(bundle);
  const nodes = found.map((one, index): ReadConfig => {
    const documents = contentsIn(
      replaceScalars(texts[index] ?? "", ({ value }) => names.get(value)),
    );
    const main = documents.get("");
    if (valueAt(main, "machine", "token") !== "<trustdinfo.token>")
      throw new UserError(
        `${one.source} is another cluster's: its secrets are not those of the control plane.`,
      );
    const hostname: unknown =
      one.hostname ??
      valueAt(documents.get("HostnameConfig"), "hostname") ??
      valueAt(main, "machine", "network", "hostname");
    // Several nodes have such a file of talosctl gen config.
    if (!hostname && /^(controlplane|worker)$/.test(fileName(one.source)))
      throw new UserError(
        `${one.source} does not say which node it is of. Ask the nodes: phoebe import <address of a control plane node>`,
      );
    return {
      ...one,
      hostname: stackName(String(hostname ?? fileName(one.source))),
      role: valueAt(main, "machine", "type") as Role,
      documents,
    };
  });
  return { nodes, bundle };
}

/** `talosctl get machineconfig -o yaml` prints resources with a config inside. */
function configIn({ source, text }: FoundConfig): string {
  if (!/^spec: /m.test(text)) return text;
  const specs = parseDocuments(source, text, { secret: true }).map(({ content }) =>
    valueAt(content, "spec"),
  );
  return String(specs.find((spec) => typeof spec === "string") ?? text);
}

/** Names as a stack file has them. Where Talos has another one, a patch says so. */
const stackName = (name: string) => (name.split(".", 1)[0] as string).toLowerCase();

/** The same of a cluster, whose name Talos does not check. */
export const clusterNameIn = (name: string) => stackName(name).replaceAll("_", "-");

const fileName = (path: string) => (path.split("/").at(-1) as string).replace(/\.ya?ml$/, "");
