import type { AskConsent, WipePlan } from "../lib/operations/wipe.ts";
import { UserError } from "../lib/util/errors.ts";
import { confirmWipe } from "./confirm.ts";

/**
 * Returns the callback with which an operation asks the user before it erases data. If the
 * operation reports `identityWarnings`, `--yes` is refused and the user must confirm on a terminal.
 */
export function promptForConsent(
  clusterName: string,
  consequences: readonly string[],
  options: { readonly yes?: boolean },
): AskConsent {
  return async ({ nodes, warnings, identityWarnings = [] }) => {
    if (options.yes && identityWarnings.length > 0) {
      const advice = "Nothing was changed. To confirm this, use a terminal and omit --yes.";
      throw new UserError([...identityWarnings, advice].join("\n"));
    }
    const warningLines = [...warnings, ...identityWarnings].map((text) => `Warning: ${text}`);
    const consequence = [...consequences, ...warningLines].join("\n");
    const described = nodes.map((node) => ({ ...node, disks: describeDisks(node) }));
    return confirmWipe({ clusterName, consequence, nodes: described }, options);
  };
}

function describeDisks({ partitions, installDisk }: WipePlan["nodes"][number]): string[] {
  if (installDisk) return [`installs Talos, erasing ${installDisk}`];
  if (partitions.length === 0) return ["nothing to erase"];
  return partitions.map(({ device, label }) => `erases ${device} (${label})`);
}
