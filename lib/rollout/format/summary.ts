/** The first line of a plan: what it means for those who use the cluster. */

import { pathsOf } from "../../machine-config/lookup.ts";
import type { Style } from "../../util/style.ts";
import {
  type Action,
  type ApiInterruption,
  exceeds,
  type Format,
  impactOf,
  type Plan,
  reboots,
} from "../model/plan.ts";
import { countReleases } from "./releases.ts";

/** For example `3 nodes reboot. No disk is erased. The Kubernetes API stays up.` */
export function formatSummary(plan: Plan, style: Style): string {
  return [
    style.strong(describeReboots(plan)),
    describeDisks(plan, style),
    style.danger(describeUnmounts(plan)),
    style[plan.shown.apiInterruption ? "warning" : "strong"](describeApi(plan) ?? ""),
    style.strong(countReleases(plan.shown.releases) ?? ""),
  ]
    .filter(Boolean)
    .join(" ");
}

function describeReboots({ work, shown }: Plan): string {
  const certain = new Set(work.actions.filter(reboots).map(({ hostname }) => hostname)).size;
  const possible = shown.unread.filter(({ impact }) => impact === "reboot" || impact === "upgrade");
  const count = certain + possible.length;
  if (count === 0) return "No node reboots.";
  if (count > certain) return count === 1 ? "1 node may reboot." : `Up to ${count} nodes reboot.`;
  return count === 1 ? "1 node reboots." : `${count} nodes reboot.`;
}

function describeDisks({ work: { actions }, shown: { unread } }: Plan, style: Style): string {
  const ofUnread = unread.flatMap((node) => node.actions);
  const isUnknown = ({ disks }: Format) => disks.length === 0;
  const lists = {
    Erases: listDisks(actions),
    "May erase": listDisks(ofUnread),
    Formats: listVolumes(actions, (format) => !isUnknown(format)),
    "May format": listVolumes([...actions, ...ofUnread], isUnknown),
  };
  const sentences = Object.entries(lists).flatMap(([verb, list]) =>
    list ? `${verb} ${list}.` : [],
  );
  return style.danger(sentences.join(" ")) || style.strong("No disk is erased.");
}

/** Says on which nodes a data volume is no longer declared. Its name may be secret. */
function describeUnmounts({ work, shown }: Plan): string {
  const declaresVolume = (path: string) =>
    pathsOf("dataVolumeNames").some((name) => name.startsWith(`${path}.`));
  const list = listByNode(
    [...work.actions, ...shown.unread.flatMap((node) => node.actions)],
    (action) =>
      action.type === "config" &&
      action.changes.some(({ path, after, newForm }) => !after && !newForm && declaresVolume(path))
        ? ["a volume"]
        : [],
  );
  return list && `Unmounts ${list}.`;
}

/** Lists the disks that are erased, as in `/dev/sda on c1, c2; /dev/vda on w1`. */
export const listDisks = (actions: readonly Action[]) =>
  listByNode(actions, (action) => [
    ...("disk" in action ? [action.disk] : []),
    ...(action.formats ?? [])
      .flatMap(({ disks }) => disks)
      .flatMap(({ takes, description }) => (takes === "data" ? description : [])),
  ]);

/** For example `the new volume u-data on w1, w2`. */
const listVolumes = (actions: readonly Action[], isListed: (format: Format) => boolean) =>
  listByNode(actions, ({ formats = [] }) =>
    formats.filter(isListed).map(({ volume }) => `the new volume ${volume}`),
  );

function listByNode(actions: readonly Action[], itemsOf: (action: Action) => string[]): string {
  const all = actions.flatMap((action) =>
    [...new Set(itemsOf(action))].map((item) => ({ item, hostname: action.hostname })),
  );
  return [...Map.groupBy(all, ({ item }) => item)]
    .map(([item, group]) => `${item} on ${group.map(({ hostname }) => hostname).join(", ")}`)
    .join("; ");
}

/** Says whether the Kubernetes API stays up. Undefined for a cluster that has no API yet. */
function describeApi({ work: { actions }, shown }: Plan): string | undefined {
  const { apiInterruption, unread } = shown;
  const etcdMembers = shown.etcdMembers.names;
  if (etcdMembers.length === 0) return undefined;
  if (apiInterruption) return describeInterruption(apiInterruption);
  const mayRestartOnlyServer =
    etcdMembers.length === 1 &&
    actions.some((action) => action.hostname === etcdMembers[0] && impactOf(action) === "restart");
  const mayStopUnreadServer = unread.some(
    ({ hostname, impact }) => etcdMembers.includes(hostname) && exceeds(impact, "live"),
  );
  const isUncertain = mayRestartOnlyServer || mayStopUnreadServer;
  return `The Kubernetes API ${isUncertain ? "may be interrupted" : "stays up"}.`;
}

function describeInterruption({ cause, hostnames }: ApiInterruption): string {
  switch (cause) {
    case "only-api-server":
    case "quorum":
      return "The Kubernetes API is interrupted.";
    case "no-answer":
      return "The Kubernetes API does not answer now.";
    case "node-address":
      return `The Kubernetes API is interrupted at its endpoint, which is ${hostnames.join(", ")}.`;
    case "virtual-ip":
      return "The Kubernetes API is interrupted while the virtual IP's node restarts its API server.";
    case "name-of-virtual-ip":
      return "The Kubernetes API is interrupted if its endpoint is a DNS name for the virtual IP.";
  }
}
