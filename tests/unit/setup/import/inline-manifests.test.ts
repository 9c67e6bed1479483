/** An import takes the secret values out of an inline manifest, and leaves the rest in git. */

import { expect, test } from "vitest";
import {
  referencesIn,
  referencesInPatch,
  replaceEmbeddedReferences,
} from "../../../../lib/config/secrets/references.ts";
import { plainSecretsIn } from "../../../../lib/config/secrets/warnings.ts";
import { SecretExtractor } from "../../../../lib/setup/import/secrets.ts";

const inLegacyKey = (contents: string) => ({
  cluster: { network: { cni: { name: "none" } }, inlineManifests: [{ name: "cni", contents }] },
});

const secret = "kind: Secret\ndata: { a: cGxhbnRlZA== }\n";

test.each([
  ["a comment", `${secret}# password: planted`],
  ["an alias", "kind: Secret\nmetadata: { name: &a planted }\nstringData: { a: *a }"],
  ["invalid YAML", `${secret}: [planted`],
  ["a list of values", "kind: Other\ntokens:\n  - planted"],
  ["a List", "kind: List\nitems: [{ kind: Secret, stringData: { a: planted } }]"],
  ["a nested manifest", "kind: ConfigMap\ndata:\n  a: |\n    kind: Secret\n    data: {a: planted}"],
  ["a registry's credentials", '{ "kind": "Other", "auths": { "a": { "auth": "planted" } } }'],
  [
    "a copy of a Secret's value",
    `kind: Secret\ndata: { a: ${btoa("planted-in-both")} }\n---\nkind: Job\nrun: -pplanted-in-both`,
  ],
  [
    "a copy of a value that was encoded with its newline",
    `kind: Secret\ndata: { a: ${btoa("planted-in-both\n")} }\n---\nkind: Job\nrun: -pplanted-in-both`,
  ],
  ["a Secret's commented-out entry", "kind: Secret\nstringData:\n  # old: planted\n  a: b"],
  ["a known value", `${secret}---\nkind: ConfigMap\ndata: { known-planted: a }`],
])("a secret in %s does not reach git", (_, contents) => {
  const extractor = new SecretExtractor("home", ["known-planted"], new Map());
  const result = extractor.extract(new Map([["", inLegacyKey(contents)]]), new Map());
  expect(JSON.stringify(result.get(""))).not.toContain("planted");
});

test.each([
  ["follows a value", "kind: Secret\ndata:\n  a: YWJj # planted\n"],
  ["says how a value was encoded", "kind: Secret\ndata:\n  # echo planted | base64\n  a: YWJj\n"],
  ["is not indented", "kind: Secret\nstringData:\n  a: b\n#  old: planted\ntype: Opaque\n"],
  ["is a Secret's only entry", "kind: Secret\nstringData:\n  # a: planted\n"],
  ["is above a Secret", `kind: Job\n---\n# Source: a/b.yaml\n# planted\n${secret}`],
  ["is in a List", "kind: List\nitems:\n  - kind: Secret\n    data: { a: YWJj } # planted\n"],
  ["follows a quoted #", `${secret}type: "a #1" # planted\n`],
  ["is a whole Secret", "# kind: Secret\r\n\r\n# stringData:\r\n#   a: planted\r\n"],
])("a comment that %s leaves git, and the other objects stay", (_, text) => {
  const other = "---\n# Runs on each node.\nkind: DaemonSet\n";
  const extractor = new SecretExtractor("home", [], new Map());
  const result = extractor.extract(new Map([["", inLegacyKey(text + other)]]), new Map());
  const patch = result.get("") as ReturnType<typeof inLegacyKey>;
  const committed = String(patch.cluster.inlineManifests[0]?.contents);
  expect(committed).not.toContain("planted");
  expect(committed).toContain(other);
  expect(plainSecretsIn("a.yaml", JSON.stringify(patch))).toEqual([]);
  const fill = (reference: string) => String(extractor.values.get(reference));
  expect(replaceEmbeddedReferences(committed, fill)).toBe(text + other);
});

test.each([
  ["only refers to a Secret", 0, "kind: HelmRelease\nvaluesFrom: [{ kind: Secret, name: a }]"],
  ["has a commented-out entry", 1, "kind: Secret\ndata:\n  a: {{ op://a/b/c }}\n# b: plain"],
  ["explains a Secret", 0, "kind: Secret\ndata:\n  # For the mirror.\n  a: {{ op://a/b/c }}"],
])("a manifest that %s gets %i warnings", (_, count, text) => {
  expect(plainSecretsIn("a.yaml", JSON.stringify(inLegacyKey(text)))).toHaveLength(count);
});

test("a plaintext value beside a reference gets a warning", () => {
  const patch = inLegacyKey("kind: Secret\nstringData:\n  a: {{ op://a/b/c }}\n  b: plain");
  expect(plainSecretsIn("a.yaml", JSON.stringify(patch))).toHaveLength(1);
});

test("a Secret in JSON that has only references gets no warning", () => {
  const patch = inLegacyKey('{ "kind": "Secret", "stringData": { "a": "{{ op://a/b/c }}" } }');
  expect(plainSecretsIn("a.yaml", JSON.stringify(patch))).toEqual([]);
});

test("a reference can be a part only of a patch's file or manifest", () => {
  const part = '"a {{ op://a/b/c }}"';
  expect(referencesInPatch("a.yaml", `content: ${part}`)).toMatchObject([
    { reference: "op://a/b/c" },
  ]);
  expect(() => referencesInPatch("a.yaml", `hostname: ${part}`)).toThrow("entire value");
  expect(() => referencesInPatch("a.yaml", `labels:\n  environment: ${part}`)).toThrow("entire");
  expect(() => referencesIn("a.yaml", `content: ${part}`)).toThrow("entire value");
});

test("a manifest that was encrypted as a whole becomes one reference", () => {
  const contents = "kind: Secret\nmetadata:\n  name: unlisted\nstringData:\n  token: planted\n";
  const extractor = new SecretExtractor("home", [contents], new Map());
  extractor.extract(new Map([["", { cluster: { inlineManifests: [{ contents }] } }]]), new Map());
  expect([...extractor.values.values()]).toEqual([contents]);
});
