/**
 * Keeps an error in Flux's files from invalidating the stack. Those files change daily, and a running
 * cluster does not need phoebe to understand them. releases/unevaluated.ts stops a run that does.
 */

import { ErrorCollector } from "../../util/config-error.ts";
import { attempt, UncheckedError, UserError } from "../../util/errors.ts";
import { abbreviate } from "../../util/strings.ts";
import type { Declaration, Reading } from "./declarations.ts";
import { listFailures, SearchError } from "./flux/tree.ts";
import { type Apps, type FluxPart, releaseKeyOf, type Unevaluated } from "./types.ts";

/** Returns what `read` declares, or declares the part as unevaluated if `read` finds any error. */
export function evaluate(
  reading: Reading,
  part: FluxPart,
  read: (reading: Reading) => Declaration[],
): Declaration[] {
  const errors = new ErrorCollector();
  const declarations = errors.collect(() => read({ ...reading, errors })) ?? [];
  const error = attempt(() => errors.throwIfAny());
  return error instanceof UserError ? [asUnevaluated(part, error)] : declarations;
}

/**
 * Declares a part as unevaluated because of this error.
 *
 * @throws {UncheckedError} If that is the error: a missing tool is no fault of the files.
 */
export function asUnevaluated(part: FluxPart, error: UserError): Declaration {
  if (error instanceof UncheckedError) throw error;
  return { type: "unevaluated", part: { ...part, causes: causesOf(error) } };
}

/** Splits an error into its causes, which the errors of many releases may have in common. */
export function causesOf(error: Error): string[] {
  if (Array.isArray(error.cause)) return error.cause.flatMap(causesOf);
  return error instanceof SearchError ? [...error.failures] : [error.message];
}

/** Lists the releases that are missing from `Apps.releases`, because they cannot be evaluated. */
export const unevaluatedReleasesIn = ({ unevaluated }: Pick<Apps, "unevaluated">) =>
  unevaluated.flatMap((part) => (part.type === "release" ? [part.release] : []));

/** Lists the parts' files, each with the subject of its override and its likeliest cause. */
export function listByFile(parts: readonly Unevaluated[]) {
  return parts
    .filter((part, index) => parts.findIndex(({ file }) => file === part.file) === index)
    .map((part) => ({
      file: part.file,
      subject: "release" in part ? releaseKeyOf(part.release) : "flux.yaml",
      cause: (part.causes[0] ?? "").replace(/:?\s*\n\s*/g, ": ").replace(/\.$/, ""),
    }));
}

/** Returns one warning for all parts, if there are any. */
export function describeUnevaluated(parts: readonly Unevaluated[]): string[] {
  if (parts.length === 0) return [];
  const files = abbreviate([...new Set(parts.map(({ file }) => file))]);
  // Each part's likeliest cause comes first.
  const causes = [
    ...parts.flatMap(({ causes }) => causes.slice(0, 1)),
    ...parts.flatMap(({ causes }) => causes),
  ];
  return [
    `${files}: cannot be evaluated. A running cluster is not affected, but it could not be ` +
      `rebuilt:\n${listFailures([...new Set(causes)])}`,
  ];
}
