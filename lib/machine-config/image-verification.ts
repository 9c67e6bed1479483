/**
 * Talos's policy for the signatures of images.
 *
 * @see internal/pkg/containers/image/verify/rules.go in Talos v1.14.1
 */

import { valueAt } from "../util/values.ts";
import { documentsIn } from "./parse.ts";
import { readAll } from "./read.ts";

/**
 * Returns the pattern of the rule that rejects an unsigned image, if there is one. The first rule
 * that matches the image's repository decides, and `*` also matches slashes.
 */
export function findRejectingRule(config: string, image: string): string | undefined {
  const repository = image.replace(/:[^/]*$/, "");
  const patternOf = (rule: unknown) => String(valueAt(rule, "image"));
  const rule = readAll(documentsIn(config), "imageVerificationRules").find((each) =>
    RegExp(`^${patternOf(each).split("*").map(RegExp.escape).join(".*")}$`, "i").test(repository),
  );
  return rule && valueAt(rule, "skip") !== true ? patternOf(rule) : undefined;
}
