/** The confirmation prompt of commands that erase data. */
import { isCancel, text } from "@clack/prompts";
import { UserError } from "../lib/util/errors.ts";
import { whilePrompting } from "../lib/util/output.ts";
import { CancelledError } from "./run-command.ts";

/** What a command is about to destroy. */
export interface Wipe {
  readonly clusterName: string;
  /** One or more sentences on the consequences, such as "This erases all etcd data." */
  readonly consequence: string;
  readonly nodes: readonly {
    readonly hostname: string;
    readonly address?: string;
    /** One description per affected disk, such as "/dev/sda (STATE, EPHEMERAL)". */
    readonly disks: readonly string[];
  }[];
}

/** Whether the user can see and answer a prompt. Prompts are written to standard error. */
export const canPrompt = (): boolean => Boolean(process.stdin.isTTY && process.stderr.isTTY);

/**
 * Names the cluster, nodes and disks, then asks the user to type the cluster's name.
 *
 * @param options - `yes` skips the question, but not the description.
 * @throws {UserError} Unless confirmed. Without a terminal only `yes` confirms.
 */
export async function confirmWipe(wipe: Wipe, options: { readonly yes?: boolean }): Promise<void> {
  process.stderr.write(formatWipe(wipe));
  if (options.yes) return;
  if (!canPrompt())
    throw new UserError("Nothing was changed. To confirm without a terminal, add --yes.");

  const answer = await whilePrompting(() =>
    text({
      message: `Type the cluster's name (${wipe.clusterName}) to continue`,
      output: process.stderr,
    }),
  );
  if (isCancel(answer)) throw new CancelledError("Cancelled. Nothing was changed.");
  if (answer !== wipe.clusterName)
    throw new UserError("That is not the cluster's name. Nothing was changed.");
}

const formatWipe = ({ clusterName, consequence, nodes }: Wipe) =>
  [...formatNodes(clusterName, nodes), consequence, ""].join("\n");

/** Returns the lines that name the cluster, its nodes and their disks. */
export function formatNodes(clusterName: string, nodes: Wipe["nodes"]): string[] {
  const lines = nodes.flatMap(({ hostname, address, disks }) => [
    address ? `  ${hostname} (${address})` : `  ${hostname}`,
    ...disks.map((disk) => `    ${disk}`),
  ]);
  return [`Cluster ${clusterName}:`, ...lines];
}
