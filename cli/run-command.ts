import { UserError } from "../lib/util/errors.ts";
import { redact } from "../lib/util/redact.ts";
import { exitIfRequestHangs } from "../lib/util/slow-request.ts";
import { screenStyle } from "../lib/util/style.ts";
import { exitCodes } from "./exit-codes.ts";

/** The user cancelled a prompt with Ctrl-C or Escape. */
export class CancelledError extends UserError {}

/**
 * Runs a command and sets the exit code. A `UserError` is printed without a stack trace.
 *
 * @param action - Resolves to an exit code, or to nothing on success.
 */
export async function runCommand(action: () => Promise<unknown>): Promise<void> {
  // Exit quietly on EPIPE, as in `phoebe render | head`, but do not claim success.
  process.stdout.on("error", ({ code }: NodeJS.ErrnoException) =>
    process.exit(code === "EPIPE" ? exitCodes.brokenPipe : exitCodes.error),
  );
  try {
    const result = await action();
    process.exitCode = typeof result === "number" ? result : exitCodes.success;
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    // The filter comes first, because a mark could split a secret that has several lines.
    const text = redact(error.message).replace(/^.*/, screenStyle.danger);
    (await import("./print.ts")).printToStderr(text);
    // A signal handler may already have set the code.
    process.exitCode ||= error instanceof CancelledError ? exitCodes.interrupted : exitCodes.error;
  }
  exitIfRequestHangs();
}
