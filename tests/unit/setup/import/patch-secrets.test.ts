/** After an import, only those who could read a secret before can read it. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { encryptPatchSecrets } from "../../../../lib/setup/import/patch-secrets.ts";
import type { PrivateFile } from "../../../../lib/setup/import/private-values.ts";
import { useFakeSops } from "../../../support/fake-secret-stores.ts";
import { project } from "../../../support/project.ts";

const reference = "op://home/patches/a";
const ageKey = (recipient: string) => ({ age: [{ recipient }] });
const sopsFile = (sops: object) => JSON.stringify({ sops });

/** Stores a secret of a patch, in a repository that has four private files. */
async function store(value: string, files: Record<string, string> = {}) {
  const root = project({
    "talsecret.yaml": sopsFile(ageKey("cluster")),
    "alice.yaml": sopsFile(ageKey("alice")),
    "bob.yaml": sopsFile(ageKey("bob")),
    ...files,
  });
  useFakeSops(root);
  const file = (type: PrivateFile["type"], name: string, ...values: string[]) => ({
    type,
    path: join(root, name),
    values,
    plaintexts: [],
  });
  const privateFiles = [
    file("encrypted", "alice.yaml", "of-alice"),
    file("encrypted", "bob.yaml", "of-bob", "copied"),
    file("encrypted", "carol.env", "of-carol"),
    file("ignored", "local.yaml", "only-local", "copied"),
  ];
  const values = new Map([[reference, value]]);
  const stored = await encryptPatchSecrets(root, "home", values, privateFiles, "talsecret.yaml");
  const [config, encrypted] = JSON.parse(stored.files[0]?.[1] ?? "[]");
  return { rule: config?.creation_rules[0], encrypted, ignored: [...stored.ignored.values()] };
}

test.each([
  ["one SOPS file", ["alice"], "of-alice"],
  ["two SOPS files", ["alice", "bob"], "of-alice:of-bob"],
  ["a SOPS file and its ignored copy", ["bob"], "copied"],
  ["no private file", ["cluster"], "unknown"],
])("a value from %s needs each of the keys %j", async (_, keys, value) => {
  expect(await store(value)).toEqual({
    rule: { key_groups: keys.map((key) => ({ age: [key] })), encrypted_regex: "^op:" },
    encrypted: { [reference]: value },
    ignored: [],
  });
});

test.each([
  ["an ignored file", "of-alice:only-local"],
  ["a file whose keys are unknown", "of-alice:of-carol"],
])("a value with a part from %s stays out of git", async (_, value) => {
  expect(await store(value)).toEqual({ ignored: [value] });
});

test("a file's key groups and their threshold are kept", async () => {
  const keys = {
    key_groups: [ageKey("a"), ageKey("b"), { pgp: [{ fp: "c" }] }],
    shamir_threshold: 2,
  };
  expect((await store("of-alice", { "alice.yaml": sopsFile(keys) })).rule).toMatchObject({
    key_groups: [{ age: ["a"] }, { age: ["b"] }, { pgp: ["c"] }],
    shamir_threshold: 2,
  });
});

test("the file of an earlier import is replaced if a value has changed", async () => {
  const { encrypted } = await store("new", {
    "stacks/home/patch-secrets.sops.yaml": "[]",
    "stacks/home/patch-secrets.sops.yaml.decrypted": JSON.stringify({ [reference]: "old" }),
  });
  expect(encrypted).toEqual({ [reference]: "new" });
});
