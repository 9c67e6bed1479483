import { UserError } from "../lib/util/errors.ts";
import { exitIfRequestHangs } from "../lib/util/slow-request.ts";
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
    process.stderr.write(`${error.message}\n`);
    // A signal handler may already have set the code.
    process.exitCode ||= error instanceof CancelledError ? exitCodes.interrupted : exitCodes.error;
  }
  exitIfRequestHangs();
}
