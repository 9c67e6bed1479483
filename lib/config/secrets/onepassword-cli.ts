/** Reads secrets through `op`, which has logins that the SDK lacks, such as Connect. */
import pMap from "p-map";
import { argv } from "../../clients/arguments.ts";
import { ProgramError, runProgram } from "../../clients/process.ts";
import { UserError } from "../../util/errors.ts";
import { answerMinutes } from "../../util/slow-request.ts";
import type { ReferenceResult } from "./references.ts";

/** What `op` says if one reference is at fault. It exits with 1 for every kind of failure. */
const wrongReference =
  /isn't an? (vault|item|field)|does not have a|more than one|invalid secret reference/i;

/**
 * Returns the result for each reference, in the same order. It uses `op read`, because `op inject`
 * fails as a whole for one wrong reference, and does not accept the pipes of Node.js.
 *
 * @throws {UserError} With one line, if `op` has no login or gets no answer.
 * @see https://developer.1password.com/docs/cli/reference/commands/read
 */
export async function readWithCli(
  references: readonly string[],
  signal: AbortSignal,
): Promise<ReferenceResult[]> {
  const options = { signal, timeout: answerMinutes * 60 };
  const read = async (reference: string): Promise<ReferenceResult> => {
    try {
      return { value: await runProgram("op", argv`read --no-newline ${reference}`, options) };
    } catch (error) {
      if (!(error instanceof ProgramError)) throw error;
      const reason = error.message.replace(/^\[ERROR\][\d/: ]*/, "");
      if (wrongReference.test(reason)) return { problem: reason };
      throw new UserError(
        "op cannot read from 1Password. If it needs a login, run op signin first, or set " +
          `OP_SERVICE_ACCOUNT_TOKEN. It says: ${reason}`,
      );
    }
  };
  // The first read runs alone, so that the user gets only one prompt.
  const first = await pMap(references.slice(0, 1), read);
  return [...first, ...(await pMap(references.slice(1), read, { concurrency: 4 }))];
}
