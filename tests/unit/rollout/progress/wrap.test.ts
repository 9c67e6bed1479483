import { expect, test } from "vitest";
import { wrap } from "../../../../lib/rollout/progress/wrap.ts";
import { screenStyle, withoutMarks } from "../../../../lib/util/style.ts";

const words = (count: number) => Array(count).fill("word").join(" ");

test("a marked command stays on one line, whatever its program is", () => {
  const lines = wrap(`${words(17)} ${screenStyle.command(words(30))} again`).map(withoutMarks);
  expect(lines).toEqual([words(17), `  ${words(30)}`, "  again"]);
});

test("deeply indented text is wrapped like any other", () => {
  expect(wrap(`      ${words(20)}`)).toEqual([`      ${words(18)}`, `      ${words(2)}`]);
});

test("a list item continues below its text", () => {
  expect(wrap(`1. ${words(20)}`)).toEqual([`1. ${words(18)}`, `   ${words(2)}`]);
});

test("colors take no room", () => {
  expect(wrap(screenStyle.danger(words(20))).map(withoutMarks)).toEqual([words(19), "  word"]);
});

test("a quoted value of --erase-data stays on one line", () => {
  const option = `     --erase-data 'w1:/var/${words(20)}' \\`;
  expect(wrap(option)).toEqual([option]);
});

test("a command with a quoted path stays on one line", () => {
  const command = String.raw`chmod 600 'home (old) lab/anna'\''s, new secrets.yaml'`;
  expect(wrap(`${words(16)} Run ${command}`).at(-1)).toBe(`  ${command}`);
});
