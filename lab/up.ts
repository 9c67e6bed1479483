/** Runs `pulumi up` in a lab, showing its progress instead of Pulumi's log. */
import { relative } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { canConnect } from "../lib/clients/net/sockets.ts";
import { readApps } from "../lib/config/apps/read.ts";
import { UserError } from "../lib/util/errors.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { type EngineResult, runEngine } from "./engine.ts";
import { labCommand } from "./folder.ts";
import { log, showStatusLine } from "./log.ts";
import { BringUpProgress } from "./progress.ts";
import { saveClientConfigs } from "./pulumi.ts";
import type { StartedLab } from "./start.ts";

/**
 * Brings the lab's cluster up, saves its client configs and waits for its endpoint.
 *
 * @throws {UserError} With Pulumi's errors and the path of its log.
 */
export async function bringUp(folder: string, lab: StartedLab, signal: AbortSignal): Promise<void> {
  // Slow to load, and no other lab command needs it.
  const { withCni } = await import("./cni.ts");
  const hasSimulatedCni = await withCni(lab, signal, () => runPulumiUp(folder, lab, signal));
  if (hasSimulatedCni) log("The stack installs no CNI, so the lab simulates one.");
  await saveClientConfigs(folder, lab.stack);
  await waitForEndpoint(lab.cluster.endpoint);
}

async function runPulumiUp(
  folder: string,
  { stack, cluster, standInPlugins }: StartedLab,
  signal: AbortSignal,
): Promise<void> {
  const progress = new BringUpProgress(
    cluster.nodes.map(({ hostname }) => hostname),
    readApps(projectRoot, cluster.apps).releases.length,
  );
  log(`Running pulumi up for the stack ${stack}. A new cluster takes about a minute.`);
  signal.addEventListener("abort", () => log("Stopping Pulumi. The machines keep running."));

  const stopStatus = showStatus(progress);
  const result = await runEngine(folder, stack, {
    signal,
    onEvent(event) {
      const line = progress.record(event);
      if (line) log(line);
    },
  }).finally(stopStatus);

  for (const warning of result.warnings) log(`Warning: ${warning}`);
  signal.throwIfAborted();
  if (!result.succeeded) throw new UserError(formatFailure(folder, result, standInPlugins));
}

/** Keeps a status line current on a terminal, or prints it every 30 seconds into a pipe. */
function showStatus(progress: BringUpProgress): () => void {
  const { stderr } = process;
  const start = Date.now();
  const [print, intervalMs] = stderr.isTTY ? [showStatusLine, 500] : [log, 30_000];
  const timer = setInterval(
    () => print(`${progress.status()} (${Math.round((Date.now() - start) / 1000)}s)`),
    intervalMs,
  );
  return () => {
    clearInterval(timer);
    if (stderr.isTTY) showStatusLine("");
  };
}

/** Follows the failure of a lab that has downloaded the Talos plugin. */
const officialTalosPluginNote =
  "This lab uses Pulumi's official Talos plugin, with which phoebe has not been tested.";

/** Says why `pulumi up` has failed in a lab, and what to do. */
export function formatFailure(
  folder: string,
  { errors, printed, logFile }: Pick<EngineResult, "errors" | "printed" | "logFile">,
  standInPlugins: readonly string[],
): string {
  const retry = `reset, and then: ${labCommand(folder, "up --stand-ins")}`;
  return [
    ...errors,
    ...printed,
    "",
    `pulumi up failed. Its output is in ${relative(".", logFile)}.`,
    `To investigate in this shell: eval "$(${labCommand(folder, "env")})"`,
    `To start over: ${labCommand(folder, "reset")}`,
    ...(standInPlugins.includes("talos")
      ? []
      : [officialTalosPluginNote, `To use the stand-ins, ${retry}`]),
  ].join("\n");
}

/**
 * Waits until the cluster's endpoint accepts connections. The simulator takes a moment to notice
 * which node holds a virtual IP or a LoadBalancer.
 */
async function waitForEndpoint(endpoint: string): Promise<void> {
  const deadline = Date.now() + 20_000;
  while (Date.now() < deadline) {
    if (await canConnect(endpoint)) return;
    await delay(200);
  }
  throw new UserError(
    `The cluster is running, but its endpoint ${endpoint} is unreachable. It must be a control ` +
      "plane node's address, a virtual IP or a Service of type LoadBalancer. The lab has no " +
      "external load balancers: if you use one, add --set endpoint=https://<node address>:6443",
  );
}
