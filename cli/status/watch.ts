/**
 * `phoebe status --watch`. It reads a rollout's progress from the cluster, so it can follow a
 * rollout that runs on another computer.
 */

import { abortOnSignals } from "../../lib/clients/system.ts";
import type { OpenedStack } from "../../lib/config/load.ts";
import { connectToObserve } from "../../lib/operations/plan-stack.ts";
import { overviewOf } from "../../lib/operations/status.ts";
import { declare } from "../../lib/rollout/declare.ts";
import type { ReadContext } from "../../lib/rollout/model/context.ts";
import { attempt, sleep } from "../../lib/rollout/model/wait.ts";
import { anyApiServer } from "../../lib/rollout/observe/kubernetes.ts";
import { observeBasics } from "../../lib/rollout/observe/observe.ts";
import { type Report, readReport, rolloutStatusOf } from "../../lib/rollout/progress/published.ts";
import { RetryableError } from "../../lib/util/errors.ts";
import { printJson } from "../../lib/util/output.ts";
import { rolloutSettingsOf } from "./read.ts";
import { formatFrame, formatScreen, type WatchFrame } from "./watch-table.ts";

const intervalSeconds = { draw: 1, progress: 1, nodes: 3 };

/** Runs until it is interrupted, and returns the exit code for that signal. */
export async function watchStack(stack: OpenedStack, json: boolean): Promise<number> {
  const interrupted = abortOnSignals();
  const ended = new AbortController();
  try {
    await watch(stack, json, AbortSignal.any([interrupted, ended.signal]));
  } catch (error) {
    if (!interrupted.aborted) throw error;
  } finally {
    ended.abort();
  }
  return Number(process.exitCode);
}

async function watch(stack: OpenedStack, json: boolean, signal: AbortSignal): Promise<void> {
  const { nodes } = declare(stack);
  const context = connectToObserve(stack, { signal });
  const reports = followReports(context);
  let [observed] = await Promise.all([observeBasics(context, nodes), reports.refresh()]);

  const print = process.stdout.isTTY && !json ? drawScreen : printChanges(json);
  const draw = () =>
    print({
      clusterName: stack.clusterName,
      nodes: nodes.map((node) => ({
        ...overviewOf(node, observed),
        ...rolloutSettingsOf(node, stack.talosVersion),
      })),
      ...reports.current(),
    });
  const repeat = async (seconds: number, task: () => unknown) => {
    while (!signal.aborted) {
      await task();
      await sleep(context, seconds);
    }
  };
  // Separate loops keep the table live while a rebooting node delays `observeBasics`, which reads
  // the state of every node.
  await Promise.all([
    repeat(intervalSeconds.draw, draw),
    repeat(intervalSeconds.progress, reports.refresh),
    repeat(intervalSeconds.nodes, async () => {
      observed = await observeBasics(context, nodes);
    }),
  ]);
}

/**
 * Tracks the progress report that a rollout publishes in the cluster. Once the report has been seen
 * to change, its age is measured with this computer's clock instead of its own timestamp.
 */
export function followReports(context: ReadContext) {
  let report: Report | undefined;
  let renewedAt: number | undefined;
  let isApiAvailable = false;

  return {
    async refresh(): Promise<void> {
      const latest = await attempt(anyApiServer(context).then(readReport));
      const wasAvailable = isApiAvailable;
      isApiAvailable = !(latest instanceof RetryableError);
      if (latest instanceof RetryableError || latest?.updatedAt === report?.updatedAt) return;
      // If the previous read failed, the time at which the report changed is unknown.
      renewedAt = wasAvailable ? context.clock.now() : undefined;
      report = latest;
    },
    current: (): Pick<WatchFrame, "rollout" | "isApiAvailable"> => ({
      rollout: report && rolloutStatusOf(report, context.clock.now(), renewedAt),
      isApiAvailable,
    }),
  };
}

function drawScreen(frame: WatchFrame): void {
  const [cursorHome, eraseLine, eraseBelow] = ["\x1b[H", "\x1b[2K", "\x1b[J"];
  const { columns, rows } = process.stdout;
  const lines = formatScreen(frame, columns || 100, (rows || 24) - 1);
  const text = lines.map((line) => `${eraseLine}${line}\n`).join("");
  process.stdout.write(cursorHome + text + eraseBelow);
}

/** Returns a printer for pipes and JSON, which skips frames that differ only in timestamps. */
function printChanges(json: boolean): (frame: WatchFrame) => void {
  let previous = "";
  return (frame) => {
    const content = JSON.stringify({
      ...frame,
      rollout: { ...frame.rollout, updatedAt: 0, ageSeconds: 0 },
    });
    if (content === previous) return;
    previous = content;

    const { header, rows, reasons } = formatFrame(frame);
    const lines = [...header, ...rows.map(({ text }) => text), ...reasons, ""];
    if (json) printJson(frame);
    else console.log(lines.join("\n"));
  };
}
