/** Reads the documentation and the source files that it describes. */
import { globSync, readFileSync } from "node:fs";

/** The paths of all Markdown pages. */
export const pages = globSync(["*.md", "lab/*.md", "{docs,contributing}/**/*.md"]).sort();

/** The paths of the code that users run, without tests and maintainers' scripts. */
export const sourceFiles = globSync([
  "{cli,components,lib}/**/*.{ts,mjs}",
  "lab/**/*.{ts,go}",
  "scripts/run.mjs",
]).filter((file) => !/_test\.go$|node_modules/.test(file));

/** Reads a text file. */
export const read = (file: string) => readFileSync(file, "utf8");

/** Returns the first capture group of each match. */
export const captures = (text: string, pattern: RegExp) =>
  [...text.matchAll(pattern)].map(([, capture = ""]) => capture);

const fence = /^( *)```(\w*)\n(.*?)^\1```$/gms;

/** A quote's comment, the source that it names, and the code block or block quote after it. */
export const quote = /^(<!-- quote: (.+) -->\n)(```\w+\n[\s\S]*?^```\n|(?:>.*\n)+)/gm;

/** Returns a page without its code blocks and quotes. */
export const proseOf = (page: string) => read(page).replace(quote, "").replace(fence, "");

/** The code blocks of all pages, unindented. `location` is `<page>:<line>`. */
export const codeBlocks = pages.flatMap((page) =>
  [...read(page).matchAll(fence)].map((match) => {
    const [, indent, language = "", body = ""] = match;
    const before = match.input.slice(0, match.index).split("\n");
    const isQuote = before.at(-2)?.startsWith("<!-- quote:") === true;
    const text = body.replace(new RegExp(`^${indent}`, "gm"), "");
    return { location: `${page}:${before.length}`, language, text, isQuote };
  }),
);

/** Returns the first example that contains `text` in a guide, which is named without `.md`. */
export function exampleIn(guide: string, text: string): string {
  const page = `docs/guides/${guide}.md`;
  const block = codeBlocks.find(
    (each) => each.location.startsWith(page) && !each.isQuote && each.text.includes(text),
  );
  if (!block) throw new Error(`${page} has no example with ${text}`);
  return block.text;
}
