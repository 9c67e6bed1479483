/** The read-only requests of an import, made with the user's talosconfig. */

import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { argv } from "../../lib/clients/arguments.ts";
import type { Credentials } from "../../lib/clients/credentials.ts";
import { Kubernetes } from "../../lib/clients/kubernetes/client.ts";
import type { SystemState } from "../../lib/clients/talos/api.ts";
import { Talosctl } from "../../lib/clients/talos/talosctl.ts";
import { parseServerArch } from "../../lib/clients/talos/talosctl-output.ts";
import { kubernetesCredentials } from "../../lib/config/secrets/certificates.ts";
import { changesBetween } from "../../lib/machine-config/parse.ts";
import { secretsOf } from "../../lib/setup/import/read.ts";
import { UserError } from "../../lib/util/errors.ts";
import { readArgument } from "../../lib/util/files.ts";
import { valueAt } from "../../lib/util/values.ts";
import { parseYaml } from "../../lib/util/yaml.ts";
import type { ClusterReader, ListedNode, ReportedNode } from "./cluster.ts";

/**
 * Creates a reader with the credentials of a talosconfig's current context.
 *
 * @throws {UserError} The talosconfig is missing, or has no client certificate.
 */
export function connectReader(
  talosconfig = process.env.TALOSCONFIG ?? join(homedir(), ".talos/config"),
): ClusterReader {
  const talos = new Talosctl(readCredentials(talosconfig));
  return {
    readNode: (address) => readNode(talos, address),
    etcdMembers: (address) => talos.etcdMembers(address),
    discoveredMembers: async (address) =>
      (await talos.get<Partial<ListedNode>>(address, "members")).map(({ spec }) => ({
        hostname: "",
        addresses: [],
        ...spec,
      })),
    kubernetes: ({ address, text: machineConfig }) => {
      const credentials = secretsOf(machineConfig).then((bundle) => kubernetesCredentials(bundle));
      return new Kubernetes(address, () => credentials);
    },
  };
}

function readCredentials(file: string): Credentials {
  if (!existsSync(file)) throw new UserError(`${file} does not exist. Add --talosconfig <file>`);
  const content = parseYaml(file, readArgument(file), { secret: true });
  const context = String(valueAt(content, "context"));
  const { ca, crt, key } = (valueAt(content, "contexts", context) ?? {}) as Partial<Credentials>;
  if (ca && crt && key) return { ca, crt, key };
  throw new UserError(`The context ${context} in ${file} has no client certificate.`);
}

async function readNode(talos: Talosctl, address: string): Promise<ReportedNode> {
  const [system] = await talos.systemStates([address]);
  const { active, persisted, talosVersion, schematicId } = system as SystemState;
  const [hostname, secureBoot, platform, [disk], version, extensions] = await Promise.all([
    talos.hostname(address),
    talos.usesSecureBoot(address),
    talos.platform(address),
    talos.get<{ devPath?: string }>(address, "systemdisk"),
    talos.call(address, argv`version`),
    talos.get<{ metadata: { name: string; extraInfo?: string } }>(address, "extensions"),
  ]);
  const schematic = extensions.find(({ spec }) => spec.metadata.name === "schematic");
  return {
    source: address,
    address,
    hostname,
    text: active, // the machine config
    hasStagedConfig: changesBetween(active, persisted).length > 0,
    arch: parseServerArch(version),
    talosVersion,
    secureBoot,
    platform,
    systemDisk: disk?.spec.devPath,
    schematic: { id: schematicId, text: schematic?.spec.metadata.extraInfo },
  };
}
