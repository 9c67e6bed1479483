/** The confirmation prompt of commands that erase data. */
import type { AskConsent, WipePlan } from "../lib/operations/wipe.ts";
import { consentNameOf, detailsOf } from "../lib/rollout/observe/data/loss.ts";
import { UserError } from "../lib/util/errors.ts";
import { screenStyle as style } from "../lib/util/style.ts";
import { print, printToStderr } from "./print.ts";
import { readConfirmation } from "./prompt.ts";

/** The options of the commands that erase data. */
export interface WipeOptions {
  readonly stack?: string;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
  readonly eraseData?: readonly string[];
}

/**
 * Returns the callback with which an operation asks the user before it erases data. The
 * callback describes the wipe, then asks for the cluster's name, and throws unless it is confirmed.
 *
 * `--yes` skips the question, but not the description. If the operation reports `identityWarnings`,
 * `--yes` is refused and the user must confirm on a terminal.
 */
export function promptForConsent(
  clusterName: string,
  consequences: readonly string[],
  options: { readonly yes?: boolean },
): AskConsent {
  return async (plan) => {
    const { warnings, identityWarnings = [] } = plan;
    if (options.yes && identityWarnings.length > 0) {
      const advice = "Nothing was changed. To confirm this, use a terminal and omit --yes.";
      throw new UserError([...identityWarnings, advice].join("\n"));
    }
    const warningLines = [...warnings, ...identityWarnings].map(
      (text) => `${style.warning("Warning:")} ${text}`,
    );
    const lines = [...describeWipe(clusterName, plan), ...consequences, ...warningLines];
    printToStderr(lines.join("\n"));
    if (options.yes) return;

    const message = `Type the cluster's name (${clusterName}) to continue`;
    if ((await readConfirmation(message)) !== clusterName)
      throw new UserError("That is not the cluster's name. Nothing was changed.");
  };
}

/** Prints what `--dry-run` shows: the disks and the data that the prompt would list. */
export function printWipePlan(clusterName: string, plan: WipePlan): undefined {
  print(describeWipe(clusterName, plan).join("\n"));
}

/** Returns the lines that name the cluster, its nodes, their disks and the data that is lost. */
function describeWipe(clusterName: string, plan: WipePlan): string[] {
  const nodes = plan.nodes.flatMap((node) => [
    node.address ? `  ${node.hostname} (${node.address})` : `  ${node.hostname}`,
    ...describeDisks(node).map((disk) => `    ${disk}`),
  ]);
  return [style.strong(`Cluster ${clusterName}:`), ...nodes, ...describeLosses(plan)];
}

function describeLosses({ nodes, losses }: WipePlan): string[] {
  if (losses.length > 0) {
    const lines = losses.map((loss) => `  ${consentNameOf(loss)}${detailsOf(loss)}`);
    return [
      style.danger("No other copy of this data is known to be healthy, so it is lost:"),
      ...lines,
    ];
  }
  const erases = nodes.some(({ partitions, installDisk }) => partitions.length > 0 || installDisk);
  return erases
    ? [
        "Everything that is erased is disposable (such as images and logs), or has a copy elsewhere.",
      ]
    : [];
}

function describeDisks({ partitions, installDisk }: WipePlan["nodes"][number]): string[] {
  if (installDisk) return [`installs Talos, ${style.danger(`erasing ${installDisk}`)}`];
  if (partitions.length === 0) return ["nothing to erase"];
  return partitions.map(({ device, label }) => style.danger(`erases ${device} (${label})`));
}
