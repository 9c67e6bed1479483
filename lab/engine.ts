/** Runs Pulumi in a lab and reads its engine events. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdirSync, openSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { StringDecoder } from "node:string_decoder";
import type { EngineEvent } from "@pulumi/pulumi/automation/index.js";
import { projectRoot } from "../lib/util/paths.ts";
import { processEnvironment } from "./pulumi.ts";
import { simulatorPath } from "./simulator.ts";
import { programOf, pulumi } from "./tools.ts";

/** How to follow and interrupt Pulumi. */
export interface EngineOptions {
  /** Interrupts Pulumi as Ctrl-C would. The run still resolves, once Pulumi has exited. */
  readonly signal?: AbortSignal;
  readonly onEvent?: (event: EngineEvent) => void;
}

/** The outcome of one `pulumi up`. */
export interface EngineResult {
  readonly succeeded: boolean;
  /** Why it failed. Each entry may have several lines. */
  readonly errors: string[];
  readonly warnings: string[];
  /** What the program printed. It has the run's summary, to which a failed step's error refers. */
  readonly printed: string[];
  /** The path of Pulumi's complete output. */
  readonly logFile: string;
}

/**
 * Runs `pulumi up` without printing anything.
 *
 * It reads the same event log as Pulumi's Automation API. That API would leave Pulumi running if
 * this process were killed, so Pulumi is started through the simulator's `run` subcommand, which
 * interrupts it in that case.
 */
export async function runEngine(
  folder: string,
  stack: string,
  options: EngineOptions = {},
): Promise<EngineResult> {
  options.signal?.throwIfAborted();
  mkdirSync(join(folder, "logs"), { recursive: true, mode: 0o700 });
  const logFile = join(folder, "logs/pulumi-up.log");
  const eventFile = join(folder, "logs/pulumi-up.events");
  const events: EngineEvent[] = [];
  const stopFollowing = followEvents(eventFile, (event) => {
    events.push(event);
    options.onEvent?.(event);
  });

  const args = [
    "up",
    "--yes",
    "--skip-preview",
    "--non-interactive",
    "--color=never",
    "--event-log",
    eventFile,
  ];
  // PULUMI_DEBUG_COMMANDS enables --event-log.
  const env = {
    ...processEnvironment(folder, stack),
    PULUMI_DEBUG_COMMANDS: "true",
  };
  const succeeded = await spawnPulumi(args, logFile, { ...options, env }).finally(stopFollowing);

  const summary = summarizeEvents(events);
  // Failures before the engine starts, such as a locked stack, produce no events.
  if (!succeeded && summary.errors.length === 0)
    summary.errors.push(readFileSync(logFile, "utf8").trim().split("\n").slice(-15).join("\n"));
  return { succeeded, logFile, ...summary };
}

async function spawnPulumi(
  args: readonly string[],
  logFile: string,
  { env, signal }: EngineOptions & { readonly env: NodeJS.ProcessEnv },
): Promise<boolean> {
  const log = openSync(logFile, "w", 0o600);
  // Detached from the terminal: Pulumi would otherwise get Ctrl-C twice, and exit without cleanup.
  const child = spawn(simulatorPath, ["run", programOf(pulumi()), ...args], {
    cwd: projectRoot,
    env,
    detached: true,
    stdio: ["ignore", log, log],
  });
  closeSync(log);

  const interrupt = () => child.kill("SIGINT");
  signal?.addEventListener("abort", interrupt);
  const [code] = await once(child, "exit");
  signal?.removeEventListener("abort", interrupt);
  return code === 0;
}

/** Tails a file of JSON lines. The returned function reads the rest and deletes the file. */
function followEvents(path: string, onEvent: (event: EngineEvent) => void): () => void {
  const file = openSync(path, "w+", 0o600);
  const decoder = new StringDecoder();
  let partialLine = "";
  const readNewLines = () => {
    const lines = (partialLine + decoder.write(readFileSync(file))).split("\n");
    partialLine = lines.pop() ?? "";
    for (const line of lines) onEvent(JSON.parse(line));
  };

  const timer = setInterval(readNewLines, 200);
  return () => {
    clearInterval(timer);
    readNewLines();
    closeSync(file);
    rmSync(path, { force: true });
  };
}

/** Extracts the messages from a run's events. */
export function summarizeEvents(
  events: readonly EngineEvent[],
): Pick<EngineResult, "errors" | "warnings" | "printed"> {
  const diagnostics = events.flatMap(({ diagnosticEvent }) => diagnosticEvent ?? []);
  const messagesOf = (severity: string) => {
    const matching = diagnostics.filter((event) => event.severity === severity && !event.ephemeral);
    return [...new Set(matching.map(({ message }) => message.trim()))];
  };
  return {
    errors: messagesOf("error").filter((message) => !/^(update|preview) failed$/.test(message)),
    warnings: messagesOf("warning"),
    printed: diagnostics
      .filter(({ severity, ephemeral, urn }) => severity === "info" && !ephemeral && !urn)
      .map(({ message }) => message.trimEnd()),
  };
}
