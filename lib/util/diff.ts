import { isDeepStrictEqual } from "node:util";
import { isMapping } from "./values.ts";

/** A value in which two trees differ. It is `undefined` on the side that lacks it. */
export interface Difference {
  readonly path: readonly string[];
  readonly before: unknown;
  readonly after: unknown;
}

/**
 * Lists the leaves in which two trees differ. Lists and empty mappings are leaves.
 *
 * @param path - The prefix of every returned path.
 */
export function diffTrees(
  before: unknown,
  after: unknown,
  path: readonly string[] = [],
): Difference[] {
  if (Object.is(before, after)) return [];
  if (isBranch(before) && isBranch(after)) {
    const keys = Object.keys({ ...before, ...after });
    if (keys.length > 0)
      return keys.flatMap((key) => diffTrees(before?.[key], after?.[key], [...path, key]));
  }
  return isDeepStrictEqual(before, after) ? [] : [{ path, before, after }];
}

const isBranch = (value: unknown) => value === undefined || isMapping(value);
