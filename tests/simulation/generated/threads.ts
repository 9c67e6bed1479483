/** Spreads a survey over the computer's cores. Each thread runs this file. */
import { once } from "node:events";
import { availableParallelism } from "node:os";
import { parentPort, Worker, workerData } from "node:worker_threads";
import { isFullRun } from "../support/sample.ts";
import { type Survey, survey } from "./property.ts";

/** Plays scenarios in several threads, and returns what one thread would have found. */
export async function surveyInThreads(count: number): Promise<Survey> {
  // A new thread has to compile the code again, which a sample does not repay. And Vitest measures
  // coverage only in its own thread.
  if (!isFullRun || process.env.npm_lifecycle_event === "test:coverage") return survey({ count });

  const threads = Math.min(availableParallelism(), 8);
  const surveys = Array.from({ length: threads }, async (_, first): Promise<Survey> => {
    const share = { count, first, step: threads };
    const worker = new Worker(import.meta.filename, { workerData: { share }, execArgv: [] });
    const exit = once(worker, "exit").then(() => {
      throw new Error("A thread ended before its scenarios did");
    });
    const [result] = await Promise.race([once(worker, "message"), exit]);
    await worker.terminate();
    return result;
  });

  const total: Survey = { counts: {}, failures: {} };
  for (const { counts, failures } of await Promise.all(surveys)) {
    for (const [what, times] of Object.entries(counts))
      total.counts[what] = (total.counts[what] ?? 0) + times;
    for (const [kind, numbers] of Object.entries(failures))
      total.failures[kind] = [...(total.failures[kind] ?? []), ...numbers];
  }
  return total;
}

if (workerData?.share) parentPort?.postMessage(await survey(workerData.share));
