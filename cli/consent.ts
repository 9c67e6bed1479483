import type { AskConsent, WipePlan } from "../rollout/recovery/machines.ts";
import { confirmWipe } from "./confirm.ts";

/** Connects a rollout's request for consent to the confirmation prompt. */
export function promptForConsent(
  clusterName: string,
  consequences: readonly string[],
  options: { readonly yes?: boolean },
): AskConsent {
  return ({ nodes, warnings }) => {
    const consequence = [...consequences, ...warnings.map((text) => `Warning: ${text}`)].join("\n");
    const described = nodes.map((node) => ({ ...node, disks: describeDisks(node) }));
    return confirmWipe({ clusterName, consequence, nodes: described }, options);
  };
}

function describeDisks({ partitions, installDisk }: WipePlan["nodes"][number]): string[] {
  if (installDisk) return [`installs Talos, erasing ${installDisk}`];
  if (partitions.length === 0) return ["nothing to erase"];
  return partitions.map(({ device, label }) => `erases ${device} (${label})`);
}
