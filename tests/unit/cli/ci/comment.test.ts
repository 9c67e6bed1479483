/** The verdict and the diff of the pull request comment. */

import { expect, test } from "vitest";
import { formatComment, type Results } from "../../../../cli/ci/comment.ts";

const passed: Results = {
  "config-diff.json": "[]",
  "render.txt.status": "passed",
  "validation.txt.status": "passed",
};

test.each<[Results, string]>([
  [{}, "✅ No machine config changes; all checks pass"],
  [{ "validation.txt.status": "unchecked" }, "; Validation could not be checked"],
  [{ "config-diff.json": "[1]" }, "⚠️ Machine configs could not be checked"],
  [{ "preview.txt.status": "failed" }, "❌ Preview failed; "],
  [{ "preview.txt.status": "did not finish" }, "❌ Preview did not finish; "],
  [{ "validation.txt.status": undefined }, "❌ Validation did not finish; "],
  [{ "validation.txt.status": "[a](b)" }, "❌ Validation did not finish; "],
])("the verdict on %j", (results, verdict) => {
  expect(formatComment({ ...passed, ...results }).split("\n")[0]).toContain(verdict);
});
