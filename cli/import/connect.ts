/** The read-only requests of an import, made with the user's talosconfig. */
import { existsSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import type { Credentials } from "../../clients/credentials.ts";
import { UserError } from "../../clients/errors.ts";
import { Kubernetes } from "../../clients/kubernetes.ts";
import type { SystemState } from "../../clients/talos.ts";
import { Talosctl } from "../../clients/talosctl.ts";
import { parseServerArch } from "../../clients/talosctl-output.ts";
import { kubernetesCredentials } from "../../config/certificates.ts";
import { readArgument } from "../../config/files.ts";
import { secretsOf } from "../../config/import/read.ts";
import { changesBetween } from "../../config/machine-config.ts";
import { parseYaml, valueAt } from "../../config/yaml.ts";
import type { ClusterReader, Member, RunningNode } from "./cluster.ts";

/**
 * Creates a reader with the credentials of a talosconfig's current context.
 *
 * @throws {UserError} The talosconfig is missing, or has no client certificate.
 */
export function connect(
  talosconfig = process.env.TALOSCONFIG ?? join(homedir(), ".talos/config"),
): ClusterReader {
  const talos = new Talosctl(readCredentials(talosconfig));
  return {
    readNode: (address) => readNode(talos, address),
    etcdMembers: (address) => talos.etcdMembers(address),
    discoveredMembers: async (address) =>
      (await talos.get<Partial<Member>>(address, "members")).map(({ spec }) => ({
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

async function readNode(talos: Talosctl, address: string): Promise<RunningNode> {
  const [system] = await talos.systemStates([address]);
  const { active, persisted, talosVersion, schematicId } = system as SystemState;
  const [hostname, secureBoot, platform, [disk], version, extensions] = await Promise.all([
    talos.hostname(address),
    talos.usesSecureBoot(address),
    talos.platform(address),
    talos.get<{ devPath?: string }>(address, "systemdisk"),
    talos.call(address, ["version"]),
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
