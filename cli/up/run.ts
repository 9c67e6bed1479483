/** Follows one run of Pulumi to its end, whatever happens to the terminal. */
import { constants } from "node:os";
import { setTimeout as delay } from "node:timers/promises";
import type { Arguments } from "../../lib/clients/arguments.ts";
import { selectInterruptions } from "../../lib/clients/system.ts";
import { commandLine } from "../../lib/util/command-line.ts";
import { exitCodes } from "../exit-codes.ts";
import { refreshIntervalMs, type Screen } from "../screen.ts";
import { type Engine, startEngine } from "./engine.ts";
import { EngineReport } from "./report.ts";

/** How a run of Pulumi has ended. */
export interface RunResult {
  readonly outcome: "succeeded" | "failed" | "interrupted";
  /** The code with which this command exits. */
  readonly exitCode: number;
  readonly report: EngineReport;
}

/** npx forwards a Ctrl-C that the terminal has already delivered, so a quick repeat is ignored. */
const repeatMs = 1000;

const stopping = "Stopping. Another Ctrl-C stops at once, but may leave work unrecorded.";

/**
 * Runs Pulumi until it exits. A signal or a closed output cancels the run.
 *
 * @param liveLines - Returns what a terminal shows meanwhile. It is also called for a pipe.
 * @param env - Further variables for Pulumi.
 */
export async function followPulumi(
  screen: Screen,
  args: Arguments,
  liveLines: (report: EngineReport) => string[],
  env?: NodeJS.ProcessEnv,
): Promise<RunResult> {
  const engine = startEngine(args, env);
  const interruption = listenForInterruption(engine);
  const report = new EngineReport();

  let exit: Awaited<Engine["exited"]> | undefined;
  while (exit === undefined) {
    exit = await Promise.race([engine.exited, delay(refreshIntervalMs, undefined, { ref: false })]);
    const statuses = engine.read().flatMap((event) => report.record(event) ?? []);
    if (!screen.isLive) screen.print(statuses);
    if (interruption.exitCode && report.stage === "running") engine.cancel();
    screen.draw([...liveLines(report), ...(interruption.exitCode ? [stopping] : [])]);
  }
  interruption.stopListening();
  screen.draw([]);

  if (typeof exit === "string")
    report.record(
      `error: Pulumi was ended by ${exit}. If the stack is locked, run ${commandLine("cancel")}.`,
    );
  if (interruption.exitCode)
    return { outcome: "interrupted", exitCode: interruption.exitCode, report };
  return exit === 0
    ? { outcome: "succeeded", exitCode: exitCodes.success, report }
    : { outcome: "failed", exitCode: exitCodes.error, report };
}

/** Notes the exit code of the first interruption. A second Ctrl-C terminates Pulumi. */
function listenForInterruption(engine: Engine) {
  const signals = selectInterruptions();
  let first: { readonly exitCode: number; readonly at: number } | undefined;
  const onSignal = (signal: (typeof signals)[number]) => {
    first ??= { exitCode: 128 + constants.signals[signal], at: performance.now() };
    if (signal === "SIGINT" && performance.now() - first.at > repeatMs) engine.terminate();
  };
  const onClosedOutput = () => {
    first ??= { exitCode: exitCodes.brokenPipe, at: performance.now() };
  };

  for (const signal of signals) process.on(signal, onSignal);
  // The usual listener exits at once, and the user's next command could find the stack locked.
  const usualListeners = process.stdout.listeners("error") as ((error: Error) => void)[];
  process.stdout.removeAllListeners("error").on("error", onClosedOutput);
  return {
    get exitCode() {
      return first?.exitCode;
    },
    stopListening() {
      for (const signal of signals) process.off(signal, onSignal);
      for (const listener of usualListeners) process.stdout.on("error", listener);
    },
  };
}
