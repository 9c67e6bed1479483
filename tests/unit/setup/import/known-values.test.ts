/** The import recognizes a private value in the forms that a template can give it. */
import { expect, test } from "vitest";
import { containsAny, SecretExtractor } from "../../../../lib/setup/import/secrets.ts";
import { redact, resetFilter } from "../../../../lib/util/redact.ts";
import { stringsIn } from "../../../../lib/util/values.ts";

test.each([
  ["with other indentation", "line one\nline two\n", "text: |\n  line one\n  line two\n"],
  ["without its final newline", "hidden\n", "hidden"],
  ["in base64", "hidden", "VALUE=aGlkZGVu"],
  ["escaped in a URL", "hid/den", "https://example.com/?q=hid%2Fden"],
])("a private value is found %s", (_, secret, text) => {
  expect(containsAny(text, [secret])).toBe(true);
});

test("a short or blank value is not found inside a longer text", () => {
  expect(containsAny("the administrator", ["admin", " ".repeat(8)])).toBe(false);
});

test("a private value that the import has found is given to the filter", () => {
  resetFilter();
  const documents = new Map([["", { machine: { certSANs: ["hidden.example"] } }]]);
  new SecretExtractor("home", ["hidden.example"], new Map()).extract(documents, new Map());
  expect(redact("hidden.example")).toBe("(redacted)");
});

test.each([
  ["an address in a certificate", "203.0.113.77", { certSANs: ["203.0.113.77"] }],
  ["the name of a reference", "hidden", { env: { hidden_TOKEN: "a" } }],
])("a private value does not remain as %s", (_, value, machine) => {
  const extractor = new SecretExtractor("home", [value], new Map());
  const patches = extractor.extract(new Map([["", { machine }]]), new Map());
  expect(stringsIn(patches.get("")).join()).not.toContain(value);
});

test.each([
  ["alone", "user first-word", "user {{ op://lab/a/b }}"],
  ["beside a password", "user first-word\npassword: other", "op://home/patches/content"],
  ["within another private value", "user first-word.lan", "op://home/patches/content"],
])("a file with a value from 1Password %s keeps no secret", (_, content, expected) => {
  const in1Password = new Map([["op://lab/a/b", "first-word"]]);
  const known = ["first-word", "first-word.lan"];
  const extractor = new SecretExtractor("home", known, new Map(), in1Password);
  const patches = extractor.extract(new Map([["", { content }]]), new Map());
  expect(patches.get("")).toEqual({ content: expected });
});

test("a short private value is hidden where it is a variable's whole value", () => {
  const extractor = new SecretExtractor("home", ["zq7x", "1", "true"], new Map());
  const others = ["A=zq7xy", "B=1", "C=true"];
  const documents = new Map([["", { environment: ["PIN=zq7x", ...others] }]]);
  expect(extractor.extract(documents, new Map()).get("")).toEqual({
    environment: ["op://home/patches/environment-0", ...others],
  });
});

test.each(["2001:db8::1", "2001:db8::1/64"])(
  "the private address %s is replaced only where Talos does not parse it",
  (address) => {
    const extractor = new SecretExtractor("home", [address], new Map());
    const documents = new Map([
      ["ResolverConfig", { nameservers: [{ address }] }],
      ["", { machine: { network: { nameservers: [address] } } }],
    ]);
    expect(stringsIn([...extractor.extract(documents, new Map()).values()])).toEqual([
      address,
      expect.stringContaining("op://"),
    ]);
  },
);
