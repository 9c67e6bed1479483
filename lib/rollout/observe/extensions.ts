/** Reads whether a node's system extensions, its modules' parameters and its boot are in order. */

import type { Service } from "../../clients/talos/api.ts";
import { configuredServicesIn } from "../../machine-config/extensions.ts";
import { contradicts, moduleParametersIn } from "../../machine-config/module-parameters.ts";
import { crashMemorySeconds } from "../../util/crash-loop.ts";
import { type Condition, condition, isExtension, nodeSubject } from "../model/conditions.ts";
import type { ReadContext } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { orUnknown } from "../model/wait.ts";
import { bootTimeOf, holdsBoot } from "./node-conditions.ts";

/**
 * How long a new or edited extension has to run. A VPN with a bad key tries to log in for a minute
 * or two before it exits, and Talos restarts a service five seconds after its exit.
 */
const watchSeconds = 130;

/** Returns how long the youngest extension still has to run. `starts` are by service. */
export function secondsToWatch(starts: Readonly<Record<string, string>>, now: number): number {
  const ages = Object.entries(starts)
    .filter(([name]) => isExtension(name))
    .map(([, time]) => Math.max(0, now - Date.parse(time) / 1000) || 0);
  return Math.ceil(Math.max(0, watchSeconds - Math.min(...ages)));
}

/**
 * Returns a False `Stable` condition for a service that keeps exiting, even while it runs: it has
 * exited twice, and has not run twice as long since. So a service that only exited until the
 * network was up passes soon afterwards.
 */
export function restartLoopConditions(
  node: NodeRef,
  service: string,
  exits: readonly number[],
  now: number,
): Condition[] {
  const [previous, last] = exits.slice(-2);
  if (previous === undefined || last === undefined) return [];
  const period = Math.round(last - previous);
  if (period > crashMemorySeconds || now - last > 2 * period + 10) return [];
  const hasLasted = exits.length > 2 && last - Math.min(...exits) >= watchSeconds - 10;
  return [
    condition(nodeSubject(node, service), "Stable", {
      reason: "Exited",
      message: `its ${service} keeps restarting: at least ${exits.length} times, every ${period} s`,
      ...(hasLasted && { isPermanent: true }),
    }),
  ];
}

/** Lists the extensions that keep restarting. It makes no request if the node has no extension. */
export async function readRestartLoops(
  { talos, clusterClock }: ReadContext,
  node: NodeRef,
  services: readonly Service[] = [],
): Promise<Condition[]> {
  const names = services.map(({ name }) => name).filter((name) => isExtension(name));
  if (names.length === 0) return [];
  const now = clusterClock.now();
  const exits = await talos.serviceExits(node.address);
  return names.flatMap((name) => restartLoopConditions(node, name, exits[name] ?? [], now));
}

/**
 * Returns a permanent fault for each extension that waits for a document which the config lacks.
 * Talos says the same for a moment at each boot, until it has read the document.
 */
export function missingDocumentConditions(
  node: NodeRef,
  conditions: readonly Condition[],
  active: string,
): Condition[] {
  return conditions.flatMap(({ subject: { part = "" }, type, reason, error }) => {
    const awaitsDocument = type === "ServiceRunning" && error?.includes("extension service config");
    if (!awaitsDocument || configuredServicesIn(active).includes(part)) return [];
    return condition(nodeSubject(node, part), "OsSettingEffective", {
      reason,
      message: `its ${part} waits for an ExtensionServiceConfig named ${part.replace("ext-", "")}`,
      isPermanent: true,
    });
  });
}

/**
 * Returns a fault for each module that runs with another value of a declared parameter. Talos takes
 * a module that is already loaded as a success, and udev loads most drivers before Talos does.
 */
export async function readParameterConditions(
  { talos }: ReadContext,
  node: NodeRef,
  config: string,
): Promise<Condition[]> {
  const faults = moduleParametersIn(config).map(async ({ id, module, name, value }) => {
    const shown = await talos.moduleParameter(node.address, module, name);
    if (shown === undefined || !contradicts(shown, value)) return [];
    return condition(nodeSubject(node, id), "OsSettingEffective", {
      reason: "IgnoredParameter",
      message: `the parameter ${module}.${name} has no effect: the module runs with another value`,
      isPermanent: true,
    });
  });
  return (await Promise.all(faults)).flat();
}

/** @see `BootTimeout` in Talos's pkg/machinery/constants */
const bootTimeoutSeconds = 70 * 60;

/** A boot that has taken this long is stuck, whatever it waits for. */
const slowBootSeconds = 300;

/** Says which of these nodes have not finished their boot, and when Talos will reboot them. */
export async function describeUnfinishedBoots(
  { talos, clusterClock }: ReadContext,
  nodes: readonly NodeRef[],
): Promise<string[]> {
  const describe = async ({ hostname, address }: NodeRef) => {
    if ((await talos.machineStatus(address)).stage !== "booting") return undefined;
    const [services, starts] = await Promise.all([
      talos.services(address),
      talos.serviceStarts(address),
    ]);
    const seconds = clusterClock.now() - bootTimeOf(starts);
    const minutes = Math.max(1, Math.round((bootTimeoutSeconds - seconds) / 60));
    // The timeout only runs while Talos waits for its services.
    const awaitsService = services.some(({ state }) => state !== "Running" && state !== "Finished");
    const isStuck = services.some(holdsBoot) || (awaitsService && seconds > slowBootSeconds);
    const isDue = seconds < bootTimeoutSeconds + slowBootSeconds && Number.isFinite(seconds);
    return isStuck && isDue ? `${hostname} in about ${minutes} min` : undefined;
  };
  const answers = await Promise.all(nodes.map((node) => orUnknown(describe(node))));
  const stuck = answers.filter((each) => each !== undefined);
  if (stuck.length === 0) return [];
  return [
    `after 70 minutes, Talos reboots a node whose boot has not ended, without a drain: ${stuck.join(", ")}`,
  ];
}
