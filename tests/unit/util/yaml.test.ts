import { expect, test } from "vitest";
import { parseYaml } from "../../../lib/util/yaml.ts";

const read = (text: string) => parseYaml("a.yaml", text, { kubernetes: true });

/** The expected values come from `YAMLToJSON` of sigs.k8s.io/yaml v1.6.0. */
test.each<[string, unknown]>([
  ["[0400, +0644, -010, 0800, 0o17, 0x1F, 0b11, 1_000]", [256, 420, -8, 800, 15, 31, 3, 1000]],
  ["[+7, -0, .5, 1., 1e3, 08.5]", [7, 0, 0.5, 1, 1000, 8.5]],
  ["[y, Yes, ON, true, n, No, off, FALSE]", [true, true, true, true, false, false, false, false]],
  ["[yEs, 'yes', '0400', \"on\", ~, null]", ["yEs", "yes", "0400", "on", null, null]],
  [
    "[2239E6723512, 1e400, 2026-01-02, 12:30, 1.2.3, 0x, .]",
    ["2239E6723512", "1e400", "2026-01-02", "12:30", "1.2.3", "0x", "."],
  ],
  ["{ y: 1, 0400: 2 }", { true: 1, 256: 2 }],
  ["{ a: !!str 5, b: !!int '5', c: !!timestamp 2026-01-02 }", { a: "5", b: 5, c: "2026-01-02" }],
  [
    "[&x { a: 1 }, { <<: *x, a: 2 }, { a: 2, <<: *x }, { <<: [*x, { a: 3, b: 3 }] }]",
    [{ a: 1 }, { a: 2 }, { a: 1 }, { a: 1, b: 3 }],
  ],
])("%s is parsed as in kubectl and Helm", (text, value) => {
  expect(read(text)).toEqual(value);
});

test("many aliases are accepted, but exponential expansion is refused", () => {
  expect(read(`a: &a 1\nb: [${"*a, ".repeat(1000)}]\n`)).toEqual({ a: 1, b: Array(1000).fill(1) });
  const levels = [..."bcdefghi"].map(
    (name, i) => `${name}: &${name} [${`*${"abcdefgh"[i]}, `.repeat(9)}]\n`,
  );
  expect(() => read(`a: &a 1\n${levels.join("")}`)).toThrow("too many aliases");
});

const doubling = (use: (alias: string) => string) =>
  Array.from({ length: 40 }, (_, i) => `a${i + 1}: &a${i + 1} ${use(`*a${i}`)}\n`).join("");

test.each([
  ["a: &a [*a]", "line 1: has an alias inside the value that it refers to"],
  ["a: 1\nb: &b { <<: *b }", "line 2: has an alias inside the value that it refers to"],
  ["a: 1\nb: *c", "line 2: has an undefined alias"],
  [`a0: &a0 { k: v }\n${doubling((alias) => `{ <<: [${alias}, ${alias}] }`)}`, "too many aliases"],
  [`a: &a ${"x".repeat(100_000)}\nb: [${"*a, ".repeat(100)}]`, "too many aliases"],
  [`${"[".repeat(300)}${"]".repeat(300)}`, "is nested too deeply"],
  [`${"- ".repeat(9000)}a\n- b`, "is nested too deeply"],
  [`a0: &a0 a\n${doubling((alias) => `[[[[[[[[${alias}]]]]]]]]`)}`, "is nested too deeply"],
  ["kind: { toString: 1 }", "has the key toString"],
  ["<<: { __proto__: null }", "has the key __proto__"],
])("a value that cannot be walked is refused in both dialects: %#", (text, message) => {
  expect(() => read(text)).toThrow(message);
  expect(() => parseYaml("a.yaml", text)).toThrow(message);
});

test("oversized integers and duplicate keys are refused with their line", () => {
  expect(() => read("a: 1\nb: 123456789012345678\n")).toThrow(
    "line 2: is not valid YAML: this integer is too large",
  );
  // For a duplicate key, kubectl uses the last value, but Flux rejects the file.
  expect(() => read("a: 1\na: 2\n")).toThrow("line 2: is not valid YAML: Map keys must be unique");
});

test.each<[string, unknown]>([
  ["a: 2 lines\n\n  of text\n", { a: "2 lines\nof text" }],
  ["a: 1\u00a0", { a: "1\u00a0" }],
  ["a: !!float 1", { a: 1 }],
  ['a: "b"#comment', { a: "b" }],
  ["a: 1\n---\n", { a: 1 }],
  ["# comment\n---\na: 1\n...\n---\n# comment\n", { a: 1 }],
])("%j is read as Helm reads it", (text, value) => {
  expect(read(text)).toEqual(value);
});

test.each([
  ["a: 1\n---\n---\nb: 2", "line 4: starts a second document"],
  ["a\0:\0 \0b\0", "line 1: has a control character. Remove it, and save the file as UTF-8"],
  ["a:\n\u00a0\u00a0b: c", "line 2: is not valid YAML: it has a no-break space"],
  ["a:\u00a0b\nc: d", "line 1: is not valid YAML: it has a no-break space"],
  ["a:\n  b:\u00a0c", "line 2: is not valid YAML: it has a no-break space"],
  ["a:\n  -\u00a0b", "line 2: is not valid YAML: it has a no-break space"],
  ["a: 1\u00a0", "line 1: is not valid YAML: it has a no-break space"],
  ["a: 1\u00a0# comment", "line 1: is not valid YAML: it has a no-break space"],
  ["# comment\n\ufeffa: 1", "line 2: is not valid YAML: it starts with a byte order mark"],
  ["a:\n  b: c\n\td: e", "line 3: is not valid YAML: it is indented with a tab"],
  ["```yaml\na: b\n```", "line 1: is not valid YAML: it is a Markdown fence"],
  ['a:\n  b: "one\n  two"', "Add it, or indent the next line"],
  [`a: ${"x".repeat(2 ** 22)}`, "the file: is larger than 4 MiB"],
  ["- a\n".repeat(100_000), "the file: has more than 400,000 YAML tokens"],
  [`- &a a\n${"- *a\n".repeat(10_001)}`, "has too many aliases"],
])("a refusal gives its cause: %#", (text, message) => {
  expect(() => parseYaml("a.yaml", text)).toThrow(message);
});

test("invisible characters within a text, in quotes or in a block are kept", () => {
  const text = 'a: 10\u00a0km or so:\u00a0far\nb: "\u00a0"\nc: |\n  \ufeffd:\u00a0e\n';
  expect(parseYaml("a.yaml", text)).toEqual({
    a: "10\u00a0km or so:\u00a0far",
    b: "\u00a0",
    c: "\ufeffd:\u00a0e\n",
  });
});

test("a file with an error in every line gets a short message", () => {
  expect(() => read("@ a: b: c\n".repeat(1000))).toThrow(/^.{0,4000}\n {2}and \d+ more$/s);
});

test("a duplicate among 40,000 keys is found without comparing all pairs", () => {
  const keys = Array.from({ length: 40_000 }, (_, index) => `k${index}: v\n`).join("");
  expect(() => read(`${keys}k0: v\n`)).toThrow("line 40001: is not valid YAML: Map keys");
});
