/** Random edits of YAML files. Most keep the syntax valid, so that they reach the code behind it. */
import * as fc from "fast-check";
import { parseAllDocuments, Scalar, visit } from "yaml";
import { variable } from "../../../unit/config/apps/flux/fixtures.ts";

const oddStrings = [
  ...["", " ", ".", "..", "/", "../..", "/dev/zero", "a\0b", "a\nb", "a".repeat(5000), "\ud800"],
  ...["(", "[", "*", "\\", "a=b=c", "a[9999999999]", "a.__proto__.b", "-", "--help", "@a"],
  ...["constructor", "__proto__", "length", "v99.99.99", "v1.0", "https://[", "oci://", "::"],
  ...["op://", "op://a/b/c", "ENC[AES256_GCM,", "<certs.os.key>", "{", "{{ a }}", "&a [*a]"],
  ...["A", "SIZE", "constructor", "A:=[", "SIZE/(/", ""].map(variable),
].map((text) => JSON.stringify(text));

const oddValues = [
  ...["null", "true", "0", "-1", "1.5", "1e99", ".nan", "0x", "[]", "{}", "[null]", "[[]]", "[{}]"],
  ...["[1]", "{ a: null }", "{ a: { b: [] } }", "{ secure: a }", "{ $patch: delete }"],
  ...["{ toString: 1 }", "{ length: 1 }", "{ [a]: b }", "{ <<: 1 }", "{ <<: [null] }"],
  ...["&a [*a]", "&a { a: *a }", "*a", "!!binary YQ==", "!!set { a }", "!!omap [a: b]", "!a b"],
  ...["!!timestamp 2026-01-02", "!!int a", `${"[".repeat(5000)}${"]".repeat(5000)}`],
];

/** An edit of one file. Positions wrap around, so that any number is valid. */
export type Mutation = { readonly file: string; readonly position: number } & (
  | { readonly type: "replace" | "insert"; readonly text: string }
  | { readonly type: "copy"; readonly from: number }
  | { readonly type: "delete" | "truncate" }
);

/** Generates an edit of one of the files. Longer files are chosen more often. */
export function mutationsOf(files: Record<string, string>): fc.Arbitrary<Mutation> {
  const weighted = Object.entries(files).map(([file, { length }]) => ({
    arbitrary: fc.constant(file),
    weight: length,
  }));
  const at = { file: fc.oneof(...weighted), position: fc.nat(9999) };
  const edit = <T extends string>(...types: T[]) => ({ ...at, type: fc.constantFrom(...types) });
  const characters = fc.constantFrom(..."\0\t\r\n\u0085\ufeff:-#&*!|%'\"{[,", "\n---\n");
  return fc.oneof(
    fc.record({ ...edit("replace"), text: fc.constantFrom(...oddStrings) }),
    fc.record({ ...edit("replace"), text: fc.constantFrom(...oddValues) }),
    fc.record({ ...edit("copy"), from: fc.nat(9999) }),
    fc.record(edit("delete")),
    fc.oneof(fc.record({ ...edit("insert"), text: characters }), fc.record(edit("truncate"))),
  );
}

/** Applies an edit. `insert` and `truncate` work on characters, the others on keys and values. */
export function mutate(text: string, mutation: Mutation): string {
  const offset = mutation.position % (text.length + 1);
  if (mutation.type === "truncate") return text.slice(0, offset);
  if (mutation.type === "insert") return text.slice(0, offset) + mutation.text + text.slice(offset);

  const documents = parseAllDocuments(text, { logLevel: "silent" });
  // An earlier edit has already made the file invalid or huge.
  if (documents.some(({ errors }) => errors.length > 0) || /\*a|.{999}/.test(text)) return text;
  const nodes: string[] = [];
  for (const document of documents)
    visit(document, { Node: (_, node) => void nodes.push(JSON.stringify(node)) });

  const marker = "MUTATED";
  let remaining = mutation.position % nodes.length;
  for (const document of documents) {
    visit(document, {
      Node() {
        if (remaining-- !== 0) return undefined;
        return mutation.type === "delete" ? visit.REMOVE : new Scalar(marker);
      },
    });
  }
  const replacement = () => {
    if (mutation.type === "copy") return nodes[mutation.from % nodes.length] ?? "";
    return "text" in mutation ? mutation.text : "";
  };
  const texts = documents.map((document) => document.toString({ directives: false }));
  return texts.join("---\n").replace(marker, replacement);
}
