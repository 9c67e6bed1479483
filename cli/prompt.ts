/** What all questions on a terminal have in common. */
import { fstatSync } from "node:fs";
import { isCancel, text } from "@clack/prompts";
import { UserError } from "../lib/util/errors.ts";
import { whilePrompting } from "../lib/util/output.ts";
import { CancelledError } from "./run-command.ts";

/** Whether the user can see and answer a prompt. Prompts are written to standard error. */
export const canPrompt = (): boolean => Boolean(process.stdin.isTTY && process.stderr.isTTY);

/**
 * Shows a prompt, and returns the answer.
 *
 * @throws {CancelledError} If the user presses Ctrl-C.
 */
export async function answerTo(prompt: () => Promise<unknown>): Promise<unknown> {
  const answer = await whilePrompting(prompt);
  if (isCancel(answer)) throw new CancelledError("Cancelled. Nothing was changed.");
  return answer;
}

/** Whether standard output goes to a file or to `/dev/null`. A pipe may end on the screen. */
function printsToFile(): boolean {
  const output = fstatSync(process.stdout.fd);
  return output.isFile() || (output.isCharacterDevice() && !process.stdout.isTTY);
}

/**
 * Asks the user to confirm the plan on standard output by typing yes. A single key does not
 * confirm, because it may have been typed before the plan appeared.
 *
 * @throws {UserError} At any other answer, without a terminal, or if the plan went to a file.
 */
export async function askToProceed(question: string): Promise<void> {
  if (canPrompt() && printsToFile()) {
    throw new UserError(
      "Nothing was changed, because the plan went to a file instead of the screen.\n" +
        "To see the plan and also keep it, pipe the output to tee. To skip the question, add --yes.",
    );
  }
  const answer = await readConfirmation(`${question} Type yes to continue`);
  if (!/^\s*y(es)?\s*$/i.test(String(answer))) throw new UserError("Nothing was changed.");
}

/**
 * Asks a question that `--yes` would skip, and returns what the user has typed.
 *
 * @throws {UserError} Without a terminal.
 */
export async function readConfirmation(message: string): Promise<unknown> {
  if (!canPrompt())
    throw new UserError("Nothing was changed. To confirm without a terminal, add --yes.");
  return answerTo(() => text({ message, output: process.stderr }));
}
