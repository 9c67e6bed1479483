/** The first line of a plan: what it means for those who use the cluster. */

import { type Action, impactOf, type Plan, reboots } from "../model/plan.ts";

/** For example `3 nodes reboot. No disk is erased. The Kubernetes API stays up.` */
export function formatSummary(plan: Plan): string {
  return [describeReboots(plan), describeDisks(plan), describeApi(plan)].filter(Boolean).join(" ");
}

function describeReboots({ actions }: Plan): string {
  const count = new Set(actions.filter(reboots).map(({ hostname }) => hostname)).size;
  if (count === 0) return "No node reboots.";
  return count === 1 ? "1 node reboots." : `${count} nodes reboot.`;
}

function describeDisks({ actions }: Plan): string {
  const disks = listDisks(actions);
  return disks ? `Erases ${disks}.` : "No disk is erased.";
}

/** For example `/dev/sda on c1, c2; /dev/vda on w1`. */
function listDisks(actions: readonly Action[]): string {
  const installs = actions.filter((action) => "disk" in action);
  return [...Map.groupBy(installs, ({ disk }) => disk)]
    .map(([disk, group]) => `${disk} on ${group.map(({ hostname }) => hostname).join(", ")}`)
    .join("; ");
}

/** Returns nothing for a cluster that has no API yet. */
function describeApi({ actions, etcdMembers, kubernetesUpgrade }: Plan): string | undefined {
  if (etcdMembers.length === 0) return undefined;
  const onMembers = actions.filter(({ hostname }) => etcdMembers.includes(hostname));
  const isAlone = etcdMembers.length === 1;
  if ((etcdMembers.length <= 2 && onMembers.some(reboots)) || (isAlone && kubernetesUpgrade))
    return "The Kubernetes API is interrupted.";
  if (isAlone && onMembers.some((action) => impactOf(action) === "restart"))
    return "The Kubernetes API may be interrupted.";
  return "The Kubernetes API stays up.";
}
