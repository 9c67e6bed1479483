/** Tells callers which patches an error is about. */
import type { Problem } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";

/** Talos or phoebe refuses some patches. The path of each problem is the `file` of a patch. */
export class PatchError extends UserError {
  readonly files: readonly string[];

  constructor(problems: readonly Problem[]) {
    super([...new Set(problems.map(({ path, detail }) => `${path}: ${detail}`))].join("\n"));
    this.files = problems.map(({ path }) => path);
  }
}

/** Lists the files of the patches that an error, or any of its causes, refuses. */
export function refusedPatchesOf(error: unknown): readonly string[] {
  if (error instanceof PatchError) return error.files;
  return error instanceof Error ? [error.cause].flat().flatMap(refusedPatchesOf) : [];
}
