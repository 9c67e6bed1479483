/** Which values of a repository an import has to hide. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { readPrivateFiles } from "../../../../lib/setup/import/private-values.ts";
import { useFakeSops } from "../../../support/fake-secret-stores.ts";
import { project } from "../../../support/project.ts";
import { encrypted } from "../../config/secrets/bundle.fixtures.ts";

type Files = Record<string, string>;

/** Lists the private values of a repository in which the previous tool's files are in `old/`. */
async function privateValues(inGit: Files, ignored: Files = {}, further: string[] = []) {
  const root = project({ ...inGit, ...ignored });
  useFakeSops(root);
  const paths = further.map((path) => join(root, path));
  const files = await readPrivateFiles(root, new Map(Object.entries(inGit)), ["old/"], paths);
  return files.flatMap(({ values }) => values);
}

test.each([
  ["of the previous tool", "old/a.yaml", { secret: "hidden", other: "public" }],
  ["that is a patch", "a.yaml", { machine: { secret: "hidden" } }],
  ["whose kind is encrypted", "a.yaml", { apiVersion: "v1alpha1", kind: "A", secret: "hidden" }],
])("the encrypted values of a file %s are private", async (_, path, content) => {
  expect(await privateValues(encrypted(path, content, /secret|apiVersion|kind/))).toEqual([
    "hidden",
  ]);
});

test("an encrypted Kubernetes object is not read", async () => {
  const object = { apiVersion: "v1", kind: "Secret", metadata: { name: "a" } };
  expect(await privateValues(encrypted("a.yaml", object))).toEqual([]);
});

test.each<[string, Files]>([
  ["ends in .yml", { "old/a.yml": "a: hidden" }],
  ["is JSON in a subfolder", { "old/nodes/c1/a.json": '{ "a": ["hidden"] }' }],
  ["is encrypted", encrypted("old/a.yaml", { a: "hidden" })],
  ["is a patch with a version", { "old/a.yaml": "version: v1alpha1\nmachine: { a: hidden }" }],
  ["is a patch with a CA", { "old/a.yaml": "tls:\n  ca: hidden" }],
])("the values of an ignored file that %s are private", async (_, files) => {
  expect(await privateValues({}, files)).toContain("hidden");
});

test("an ignored file's value is public only if the file's own template has it", async () => {
  const inGit = { "old/a.yaml.j2": "a: public", "old/b.yaml": "b: hidden" };
  expect(await privateValues(inGit, { "old/a.yaml": "a: public\nb: hidden" })).toEqual(["hidden"]);
});

test("the values in a mapping are private, whatever its key is", async () => {
  const files = { "old/a.yaml": "data: { provider: { account: hidden } }" };
  expect(await privateValues({}, files)).toEqual(["hidden"]);
});

test("the values of a whole machine config are not private", async () => {
  const config = "version: v1alpha1\nmachine:\n  ca: { crt: a }";
  expect(await privateValues({}, { "old/c1.yaml": config })).toEqual([]);
});

test("an invalid file stops the import, and is not quoted", async () => {
  const error = await privateValues({}, { "old/a.yaml": "a: |hidden" }).catch(String);
  expect(error).toContain("old/a.yaml");
  expect(error).not.toContain("hidden");
});

test.each([
  ["A=hid#den=", "hid#den="],
  ['A="hidden"', "hidden"],
  ["export A='hidden' # A remark.", "hidden"],
])("the line %s of an encrypted .env file makes %s private", async (line, value) => {
  const files = { "a.env": "A=ENC[]\n", "a.env.decrypted": `${line}\n` };
  expect(await privateValues(files, {}, ["a.env"])).toContain(value);
});

test("a number is private too", async () => {
  expect(await privateValues({}, { "old/a.yaml": "account: 123456" })).toEqual(["123456"]);
});
