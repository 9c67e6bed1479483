/** tests/integration/docs/quotes.test.ts keeps the quoted output up to date. */
import { expect, test } from "vitest";
import { pages, quote, read } from "./pages.ts";

test("the README, the tutorial and the guides show no output that is not quoted", () => {
  const forUsers = pages.filter((page) => /^(README|docs\/(tutorial|guides\/.*))\.md$/.test(page));
  const hasUnquoted = (page: string) => read(page).replace(quote, "").includes("```text");
  expect(forUsers.filter(hasUnquoted)).toEqual([]);
});
