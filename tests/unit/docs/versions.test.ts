/** The documentation describes today's phoebe. Only the changelog speaks of earlier versions. */
import { expect, test } from "vitest";
import { captures, pages, read } from "./pages.ts";

const [, ...earlier] = captures(read("CHANGELOG.md"), /^## (\d+\.\d+\.\d+)$/gm);

/** Finds `0.3.0` and `version 0.3`, but not another program's `v0.3.0`, or a figure like `0.3 s`. */
function earlierVersionsIn(text: string): string[] {
  const full = captures(text, /(?<![\w.@^/-])(\d+\.\d+\.\d+)(?!\.?\d)/g);
  const short = captures(text, /\b(?:versions?|phoebe|release|since)\s+(\d+\.\d+)(?!\.?\d)/gi);
  return [...full, ...short.map((minor) => `${minor}.0`)].filter((each) => earlier.includes(each));
}

test("an earlier version is distinguished from other numbers", () => {
  expect(earlierVersionsIn("As in 0.3.0. Version\n0.1 did.")).toEqual(["0.3.0", "0.1.0"]);
  expect(earlierVersionsIn("0.3 s, v0.3.0, 10.0.3.0/24, version 0.8.1")).toEqual([]);
});

test.each(pages.filter((page) => page !== "CHANGELOG.md"))(
  "%s mentions no earlier version of phoebe",
  (page) => expect(earlierVersionsIn(read(page))).toEqual([]),
);
