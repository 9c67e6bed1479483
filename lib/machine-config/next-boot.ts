/** Settings that a running node accepts without harm, and that its next boot depends on. */
import { isIP } from "node:net";
import { stringsIn } from "../util/values.ts";
import { type Documents, readAll, readSetting } from "./read.ts";
import type { SettingName } from "./settings.ts";

const defaultKubePrismPort = 7445;

/** The port of KubePrism, Talos's local proxy for the Kubernetes API. Undefined if it is off. */
export function kubePrismPortOf(documents: Documents): number | undefined {
  const isEnabled =
    readSetting(documents, "kubePrism", "document") !== undefined ||
    readSetting(documents, "kubePrismEnabled") === true;
  const port = readSetting(documents, "kubePrismPort");
  return isEnabled ? Number(port ?? defaultKubePrismPort) : undefined;
}

export const isTimeSyncOff = (documents: Documents) =>
  readSetting(documents, "timeSyncDisabled") === true ||
  readSetting(documents, "timeSyncEnabled") === false;

/** Whether etcd and the kubelet wait for the time at boot, however long that takes. */
export const waitsForTime = (documents: Documents): boolean =>
  !isTimeSyncOff(documents) && !/[1-9]/.test(String(readSetting(documents, "timeBootTimeout")));

const timeSourcesOf = (documents: Documents) => stringsIn(readAll(documents, "timeSources"));

const ntsServersOf = (documents: Documents) =>
  readSetting(documents, "timeUsesNts") === true && !isTimeSyncOff(documents)
    ? timeSourcesOf(documents)
    : [];

/** Whether an edit makes each boot wait for the same time servers that it has done without. */
export const beginsToWaitForTime = (before: Documents, after: Documents): boolean =>
  !waitsForTime(before) &&
  waitsForTime(after) &&
  timeSourcesOf(before).join() === timeSourcesOf(after).join();

/**
 * Lists the settings whose edit only a boot can test:
 *
 * - KubePrism, if its port closes. kube-proxy keeps the old port, but its connection stays open.
 * - The time, if it relies only on NTS servers that are new. A clock that was set once stays in
 *   sync for Talos, and the probe of the time server uses plain NTP.
 */
export function settingsTestedByBoot(before: Documents, after: Documents): SettingName[] {
  const port = kubePrismPortOf(before);
  const closesPort = port !== undefined && port !== kubePrismPortOf(after);
  const [known, servers] = [ntsServersOf(before), ntsServersOf(after)];
  const hasUntestedNts = servers.length > 0 && !servers.some((each) => known.includes(each));
  return [closesPort && ("kubePrism" as const), hasUntestedNts && ("time" as const)].filter(
    (name) => name !== false,
  );
}

/**
 * Whether a boot waits for a name server, because etcd and the kubelet wait for the time, and each
 * time server has a name. So has Talos's default server.
 *
 * @param fromDhcp - The time servers that the node uses unless its config lists others.
 */
export function needsDnsForTime(documents: Documents, fromDhcp: readonly string[]): boolean {
  if (!waitsForTime(documents)) return false;
  const staticNames = readAll(documents, "staticHostNames");
  const needsLookup = (server: string) =>
    !isIP(server) && !server.startsWith("/dev/") && !staticNames.includes(server);
  const sources = [timeSourcesOf(documents), fromDhcp].find(({ length }) => length > 0);
  return (sources ?? ["time.cloudflare.com"]).every(needsLookup);
}
