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

test.each([
  [{}, "cilium 1.20.1 → 1.20.2"],
  [{ to: "1.23.0" }, "cilium 1.20.1 → 1.23.0; ⚠️ Cilium skips a minor version"],
  [{ to: "1.20.1", changesValues: true }, "cilium has new values"],
  [{ from: undefined }, "cilium 1.20.2 added"],
  [{ to: undefined }, "cilium 1.20.1 removed"],
  [{ chart: "www.example.com" }, "1 release change"],
  [{ to: "1.20.2\n[a](b)" }, "1 release change"],
  [{ chart: 1 }, "Unknown release changes"],
])("the heading for a release with %j", (edit, phrase) => {
  const release = { chart: "cilium", from: "1.20.1", to: "1.20.2", changesValues: false, ...edit };
  const comment = formatComment({ ...passed, "release-diff.json": JSON.stringify([release]) });
  expect(comment.split("\n")[0]).toBe(`### ✅ ${phrase}; all checks pass`);
});
