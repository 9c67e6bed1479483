/** The options and help of `phoebe kubeconfig` and `phoebe talosconfig`. */
import { InvalidArgumentError, Option } from "commander";
import { parseDuration } from "../../lib/util/duration.ts";
import type { PhoebeCommand } from "../command.ts";

/** @see https://github.com/siderolabs/talos/blob/main/pkg/machinery/role/role.go */
const talosRoles = ["os:admin", "os:operator", "os:reader", "os:etcd:backup"];

/** Parses a duration such as `12h` into milliseconds. */
function parseTtl(text: string): number {
  const seconds = parseDuration(text) ?? 0;
  if (seconds < 60 || seconds > 36_500 * 86_400)
    throw new InvalidArgumentError("Expected a duration from 1m to 36500d, such as 12h or 90d.");
  return seconds * 1000;
}

function defineCommand(program: PhoebeCommand, name: string, usualFile: string): PhoebeCommand {
  return program
    .command(name)
    .description(
      `Writes a ${name} that only you can read, without contacting the cluster. Its certificate ` +
        "cannot be revoked. An existing one that lasts longer is kept, unless you pass --ttl.",
    )
    .stackOption()
    .option(
      "--ttl <duration>",
      "how long the certificate is valid, such as 12h or 90d (default: a year)",
      parseTtl,
    )
    .option("--merge", `add a context to ${usualFile}, and select it`)
    .option("--out <file>", `the file to write or merge into (default: ${name} in the project)`)
    .option("--force", "replace existing credentials, even if they are from another CA")
    .example(`phoebe ${name} --stack home --merge`);
}

/** Adds `phoebe kubeconfig`, `phoebe talosconfig` and `phoebe roles`. */
export function defineCredentials(program: PhoebeCommand): void {
  defineCommand(program, "kubeconfig", "$KUBECONFIG or ~/.kube/config")
    .summary("write credentials for kubectl")
    .addOption(
      new Option("--role <role>", "what the certificate permits, once phoebe roles is applied")
        .choices(["admin", "operator", "reader", "backup"])
        .default("admin"),
    )
    .example("phoebe kubeconfig --ttl 30d")
    .runs(async () => (await import("./command.ts")).kubeconfig);

  defineCommand(program, "talosconfig", "$TALOSCONFIG or ~/.talos/config")
    .summary("write credentials for talosctl")
    .addOption(
      new Option("--role <role>", "what the certificate permits")
        .choices(talosRoles)
        .default("os:admin"),
    )
    .example("phoebe talosconfig --role os:reader --ttl 90d --out ~/reader.talosconfig")
    .runs(async () => (await import("./command.ts")).talosconfig);

  program
    .command("roles")
    .summary("print the Kubernetes roles for work without the secrets")
    .description(
      "Prints a manifest with the roles of phoebe kubeconfig --role: reader for phoebe status, " +
        "backup for phoebe backup, and operator for those and phoebe reboot. It needs no " +
        "credentials.",
    )
    .stackOption()
    .example("phoebe roles --stack home")
    .runs(async () => (await import("../roles.ts")).roles);
}
