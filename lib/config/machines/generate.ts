/** The talosctl commands that generate and validate configs. None of them contacts a node. */

import { type Arguments, argv } from "../../clients/arguments.ts";
import { runProgram } from "../../clients/process.ts";
import { withoutExcerpts } from "../../clients/talos/errors.ts";
import type { Role } from "../../machine-config/parse.ts";
import { parseWith } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { parseYaml } from "../../util/yaml.ts";
import type { Cluster } from "../schema.ts";
import { type Bundle, bundleSchema } from "../secrets/bundle.ts";
import { explainDecodeError } from "./decode-errors.ts";
import { legacyKeysGuide } from "./patch-checks.ts";

/** Everything but secrets and patches that determines a generated config. */
export interface GenerateOptions
  extends Pick<Cluster, "clusterName" | "endpoint" | "talosContract" | "kubernetesVersion"> {
  readonly role: Role;
}

/** Runs `talosctl gen config`, and returns the config as YAML. */
export async function generateConfig(
  { clusterName, endpoint, talosContract, kubernetesVersion, role }: GenerateOptions,
  secrets: Bundle,
  patches: readonly string[],
): Promise<string> {
  // --config-patch applies to both roles, so it cannot delete what only one of them has.
  const patchFlag = (file: string) =>
    role === "controlplane"
      ? argv`--config-patch-control-plane=@${file}`
      : argv`--config-patch-worker=@${file}`;
  const flags = [
    argv`--with-secrets=/dev/stdin --talos-version=${talosContract}`,
    argv`--kubernetes-version=${kubernetesVersion.slice(1)} --output-types=${role} --output=-`,
    argv`--with-docs=false --with-examples=false`,
    // An argument is limited to 128 KiB, and is visible to other users.
    patches.map((_, index) => patchFlag(`/dev/fd/${index + 3}`)),
  ];
  const inputs = [JSON.stringify(secrets), ...patches];
  try {
    return await runProgram("talosctl", argv`gen config ${clusterName} ${endpoint} ${flags}`, {
      inputs,
    });
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    const reason = error.message.replace(/^.*error patching [a-z ]+ configs?: /, "");
    throw new UserError(withAdvice(explainDecodeError(withoutUnknownValues(reason))));
  }
}

/**
 * Keeps only the keys of what talosctl cannot decode. It prints their values too, and the file may
 * be another stack's secrets file, which the output filter does not know.
 */
const withoutUnknownValues = (message: string) =>
  message.replace(/(?<=unknown keys found during decoding:).*/s, (yaml) =>
    ["", ...(yaml.match(/(?<!\S)\S+:(?!\S)/g) ?? [])].join(" "),
  );

/**
 * Runs `talosctl validate`.
 *
 * @param onWarning - Gets each of talosctl's warnings, even if Talos then refuses the config.
 * @throws {UserError} Talos refuses the config.
 */
export async function validateConfig(
  config: string,
  platform: string,
  onWarning?: (warning: string) => void,
): Promise<void> {
  const mode = platform === "metal" ? "metal" : "cloud";
  try {
    await runProgram("talosctl", argv`validate --config=/dev/stdin --mode=${mode}`, {
      inputs: [config],
      onLine: (line) =>
        line.startsWith(warningPrefix) && onWarning?.(line.slice(warningPrefix.length)),
    });
  } catch (error) {
    const reason = withoutExcerpts((error as Error).message).replace(/\s+/g, " ");
    throw new UserError(withAdvice(`talosctl validate refuses the machine config: ${reason}`));
  }
}

/** Returns why talosctl's version of Talos would not load a config from its disk, if it would not. */
export const findBootError = (config: string): Promise<string | undefined> =>
  // Unlike on metal, and as at a boot, a config for a cloud needs no installation settings.
  validateConfig(config, "nocloud").then(
    () => undefined,
    ({ message }: Error) => message,
  );

const warningPrefix = "WARNING: ";

const adviceByError: readonly [RegExp, string][] = [
  [/'auto' and 'hostname'/, "The hostname is set in the stack file: remove it from the patch"],
  [
    /JSON6902/,
    "Use a strategic merge patch. To remove a setting: " +
      "cluster: { apiServer: { admissionControl: { $patch: delete } } }",
  ],
  [/discovery service requires/, "DiscoveryIdentityConfig needs a DiscoveryServiceConfig"],
  [/extraKernelArgs/, "Move the arguments to customization.extraKernelArgs in the schematic"],
  [/extraMounts/, "Mounts go in machine.kubelet.extraMounts, or use a UserVolumeConfig"],
  [/audit policy config is already/, "Delete cluster.apiServer.auditPolicy with $patch: delete"],
  [
    /admission control plugin config is already/,
    "Delete cluster.apiServer.admissionControl with $patch: delete",
  ],
  [/(already|both) .*v1alpha1/, `Use either the legacy key or the document: ${legacyKeysGuide}`],
];

function withAdvice(message: string): string {
  const advice = adviceByError.find(([pattern]) => pattern.test(message))?.[1];
  return advice ? `${message}. ${advice}` : message;
}

async function runGenSecrets(flag: Arguments, inputs: string[] = []): Promise<unknown> {
  const text = await runProgram("talosctl", argv`gen secrets ${flag} --output-file=-`, {
    inputs,
  });
  return parseYaml("talosctl gen secrets", text, { secret: true });
}

/** Generates a new secrets bundle for a Talos minor version, such as `v1.14`, or talosctl's own. */
export async function generateSecrets(talosContract?: string): Promise<Bundle> {
  const flag = talosContract !== undefined && argv`--talos-version=${talosContract}`;
  const secrets = await runGenSecrets(argv`${flag}`);
  return parseWith(bundleSchema, secrets, "talosctl gen secrets", { secret: true });
}

/** Returns a config's secrets in the shape of a bundle, unchecked: a worker's are incomplete. */
export const extractSecrets = (config: string) =>
  runGenSecrets(argv`--from-controlplane-config=/dev/stdin`, [config]);
