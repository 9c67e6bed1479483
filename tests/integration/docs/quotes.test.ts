/**
 * Keeps the output in the documentation up to date. `npm run generate:quotes` rewrites it.
 *
 * The code block or block quote that follows `<!-- quote: <source> -->` holds that source: one of
 * the runs in runs.ts, or a file in the repository, such as another test's snapshot.
 */

import { resolve } from "node:path";
import { expect, test } from "vitest";
import { captures, pages, quote, read } from "../../unit/docs/pages.ts";
import { runs } from "./runs.ts";

const sourcesOf = (page: string) => captures(read(page), /<!-- quote: (.+) -->/g);

/** Returns a code block or a block quote with another text. */
function refill(block: string, text: string): string {
  const lines = text.trimEnd().split("\n");
  const filled = block.startsWith(">")
    ? lines.map((line) => `> ${line}`.trimEnd())
    : [block.split("\n")[0], ...lines, "```"];
  return `${filled.join("\n")}\n`;
}

async function withFreshQuotes(page: string): Promise<string> {
  const texts = new Map<string, string>();
  for (const source of sourcesOf(page)) texts.set(source, (await runs[source]?.()) ?? read(source));
  return read(page).replace(
    quote,
    (_, comment, source, block) => comment + refill(block, texts.get(source) as string),
  );
}

test.each(pages.filter((page) => sourcesOf(page).length > 0))(
  "the output in %s is up to date (npm run generate:quotes)",
  async (page) => {
    expect(read(page).match(quote)).toHaveLength(sourcesOf(page).length);
    await expect(await withFreshQuotes(page)).toMatchFileSnapshot(resolve(page));
  },
);

test("every run is quoted", () => {
  const sources = pages.flatMap(sourcesOf);
  expect(Object.keys(runs).filter((name) => !sources.includes(name))).toEqual([]);
});

// To renew the screen, follow the tutorial in tmux at 100 columns, and run `tmux capture-pane -pS-`.
test("the tutorial's screen, which is captured from a lab, has the current plan", async () => {
  const screen = read("tests/integration/docs/upgrade-screen.txt")
    .replace(/lab-k-(c)trl-0|lab-k-(w)ork-0/g, "$1$2")
    .replace(/^ {4}/gm, "");
  expect(screen).toContain(`(phoebe-lab):\n${await runs.upgrade?.()}\nwarning: `);
});
