/** Gives a waiting line and a deadline to a request that may never be answered. */
import { UserError } from "./errors.ts";

/** A request was not answered in time. */
export class NoAnswerError extends UserError {}

/** Long enough to confirm a login in another window. A prompt that nobody sees then fails. */
export const answerMinutes = 5;

let showWait = (text: string) => console.error(text);
let hasAbandonedRequest = false;

/** Sends waiting lines elsewhere than to standard error. */
export function showWaitsWith(show: (text: string) => void): void {
  showWait = show;
}

/**
 * Returns the result of a request, and says what the process waits for if that takes a while.
 *
 * @param advice - A sentence that says what the user can do about the wait.
 * @param request - Its signal is aborted once the result is no longer awaited.
 * @param silentSeconds - How long the request may take without a waiting line.
 * @throws {NoAnswerError} After {@link answerMinutes}.
 */
export async function awaitAnswer<T>(
  service: string,
  advice: string,
  request: (signal: AbortSignal) => Promise<T>,
  silentSeconds = 5,
): Promise<T> {
  const controller = new AbortController();
  const expiry = Promise.withResolvers<never>();
  let isWaitShown = false;
  const notice = setTimeout(() => {
    isWaitShown = true;
    showWait(`Waiting up to ${answerMinutes} minutes for ${service}. ${advice}`);
  }, silentSeconds * 1000);
  const deadline = setTimeout(() => {
    hasAbandonedRequest = true;
    expiry.reject(
      new NoAnswerError(`${service} did not answer in ${answerMinutes} minutes. ${advice}`),
    );
  }, answerMinutes * 60_000);
  try {
    const answer = await Promise.race([request(controller.signal), expiry.promise]);
    // Pulumi shows a status until the next one replaces it.
    if (isWaitShown) showWait(`${service} has answered.`);
    return answer;
  } finally {
    clearTimeout(notice);
    clearTimeout(deadline);
    controller.abort();
  }
}

/**
 * Ends the process shortly if a request has missed its deadline. A call into a native library cannot
 * be cancelled, and would keep the process alive. Call this when only printing is left to do.
 */
export function exitIfRequestHangs(): void {
  if (hasAbandonedRequest) setTimeout(() => process.exit(process.exitCode ?? 1), 3000).unref();
}
