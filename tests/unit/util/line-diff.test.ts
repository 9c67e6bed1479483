import * as fc from "fast-check";
import { expect, test } from "vitest";
import { type DiffLine, diffLines } from "../../../lib/util/line-diff.ts";

const without = (type: DiffLine["type"], lines: DiffLine[]) =>
  lines.filter((line) => line.type !== type).map(({ text }) => text);

test("a diff holds both texts", async () => {
  const text = fc.array(fc.constantFrom(..."abcdefgh"), { maxLength: 12 });
  await fc.assert(
    fc.property(text, text, (before, after) => {
      const lines = diffLines(before, after);
      expect([without("added", lines), without("removed", lines)]).toEqual([before, after]);
    }),
    { seed: 1, numRuns: 500 },
  );
});

const numbered = Array.from({ length: 50_000 }, (_, index) => `line ${index}`);

test("thousands of scattered edits are each found", () => {
  const edited = numbered.map((line, index) => (index % 5 === 0 ? `${line}!` : line));
  expect(diffLines(numbered, edited).filter(({ type }) => type === "same")).toHaveLength(40_000);
});

test("a long list that is reversed keeps its unchanged ends", () => {
  const after = ["first", ...numbered.toReversed(), "last"];
  const lines = diffLines(["first", ...numbered, "last"], after);
  expect(without("removed", lines)).toEqual(after);
  expect(lines.filter(({ type }) => type === "same").map(({ text }) => text)).toEqual([
    "first",
    "last",
  ]);
});
