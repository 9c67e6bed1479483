import { expect, test } from "vitest";
import { flattenStrings } from "../../../lib/util/lines.ts";

test.each(["\n", "\r", "\r\n\t", "\v", "\f", "\x85", "\u2028", "\u2029", "\x1b[1m\x1b[36m"])(
  "%j becomes a space in strings and in keys",
  (lineBreak) => {
    const text = `a${lineBreak}b`;
    expect(flattenStrings({ items: [{ [text]: [text, 1, null] }] })).toEqual({
      items: [{ "a b": ["a b", 1, null] }],
    });
  },
);

test("removing a color does not form another one", () => {
  expect(flattenStrings("\x1b[\x1b[0m36mrun this")).not.toContain("\x1b[36m");
});

test("a string without a line break keeps its whitespace", () => {
  expect(flattenStrings([" a \t b "])).toEqual([" a \t b "]);
});

test("a key with a line break does not replace another field", () => {
  expect(flattenStrings({ name: "real", "name\n": "forged" }).name).toBe("real");
});

test("only the last line of a termination message is kept", () => {
  const state = { terminated: { message: "starting\npanic: no config\n" } };
  expect(flattenStrings(state).terminated.message).toBe("panic: no config");
});

test("an object may be nested deeper than the call stack", () => {
  const nested = JSON.parse(`${'{"a":'.repeat(50_000)}1${"}".repeat(50_000)}`);
  expect(flattenStrings({ nested, message: "a\nb" }).message).toBe("a b");
});
