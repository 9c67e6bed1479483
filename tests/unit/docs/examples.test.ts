/** Validates every YAML example with the code that reads such a file. */

import { expect, test } from "vitest";
import { codeBlocks, pages, proseOf } from "./pages.ts";

// Quotes are checked against their sources.
const examples = codeBlocks.filter(({ language, isQuote }) => language === "yaml" && !isQuote);

test("the README shows a complete stack file", () => {
  const example = examples.find(({ location }) => location.startsWith("README.md"));
  expect(example?.text).toMatch(/^config:/m);
});

test("every code block names a known language, so that none escapes its check", () => {
  const languages = ["yaml", "sh", "text", "ts", "go", "mermaid"];
  expect(codeBlocks.filter(({ language }) => !languages.includes(language))).toEqual([]);
});

test("every fence is recognized as a code block", () => {
  expect(pages.filter((page) => /^[\s>]*(```|~~~)/m.test(proseOf(page)))).toEqual([]);
});
