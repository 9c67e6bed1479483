/** What all questions on a terminal have in common. */
import { confirm, isCancel } from "@clack/prompts";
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

/**
 * Asks a question whose default answer is no.
 *
 * @throws {UserError} Unless the user answers yes.
 */
export async function askToProceed(message: string): Promise<void> {
  if (!canPrompt())
    throw new UserError("Nothing was changed. To confirm without a terminal, add --yes.");
  if (!(await answerTo(() => confirm({ message, initialValue: false, output: process.stderr }))))
    throw new UserError("Nothing was changed.");
}
