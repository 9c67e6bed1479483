/** Repeats transfers over the internet that have failed by chance. */
import { setTimeout as delay } from "node:timers/promises";
import { UserError } from "../../util/errors.ts";

/** The connection or the server failed, so another attempt may succeed. */
export class TransferError extends UserError {
  /** How long the server has asked its client to wait. */
  readonly retryAfterMs: number;

  constructor(message: string, retryAfterMs = 0) {
    super(message);
    this.retryAfterMs = retryAfterMs;
  }
}

/** If a server asks for a longer wait, its failure is final. */
const maxRetryAfterMs = 120_000;

/** Whether the same request may get a better HTTP status later. */
export const isTemporaryStatus = (status: number) =>
  status >= 500 || status === 408 || status === 429;

/**
 * Calls `transfer`, and starts it again after a `TransferError`.
 *
 * @param delaysMs - The shortest wait before each further attempt.
 */
export async function withRetries<T>(
  transfer: () => Promise<T>,
  delaysMs: readonly number[] = [1_000, 4_000],
): Promise<T> {
  for (const delayMs of delaysMs) {
    try {
      return await transfer();
    } catch (error) {
      if (!(error instanceof TransferError) || error.retryAfterMs > maxRetryAfterMs) throw error;
      await delay(Math.max(delayMs, error.retryAfterMs));
    }
  }
  return transfer();
}
