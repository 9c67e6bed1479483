import { rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { findPrivateFiles } from "../../../../lib/config/secrets/plaintext-files.ts";
import { repositoryTextsOf } from "../../../../lib/config/secrets/repository-texts.ts";
import { git, project } from "../../../support/project.ts";

function commit(root: string): void {
  git(root, "add", "--all");
  git(root, "commit", "--quiet", "--message=change");
}

function repository(files: Record<string, string>): string {
  const root = project({ ".gitignore": "ignored*\n", "talos/Pulumi.yaml": "", ...files });
  git(root, "init", "--quiet");
  commit(root);
  return root;
}

function placeOf(root: string, text: string): string {
  const { isCommitted, isInWorkingTree } = repositoryTextsOf(join(root, "talos"), "default");
  if (isCommitted(text)) return "commit";
  return isInWorkingTree(text) ? "working tree" : "nowhere";
}

test("a text is in a commit, only in the working tree, or nowhere", () => {
  const root = repository({ "a.yaml": "a: first", "b.yml": "b: gone", "ignored.yaml": "c: mine" });
  rmSync(join(root, "b.yml"));
  symlinkSync("ignored.yaml", join(root, "link.yaml"));
  commit(root);
  writeFileSync(join(root, "a.yaml"), "a: stashed");
  git(root, "stash");
  writeFileSync(join(root, "a.yaml"), "a: edited");
  writeFileSync(join(root, "staged.yaml"), "a: staged");
  git(root, "add", "staged.yaml");
  writeFileSync(join(root, "new.conf"), "untracked");
  const texts = ["default", "first", "gone", "edited", "staged", "untracked", "mine", "stashed"];
  expect(Object.groupBy([...texts, "first mine", "firs"], (text) => placeOf(root, text))).toEqual({
    commit: ["default", "first", "gone"],
    "working tree": ["edited", "staged", "untracked"],
    nowhere: ["mine", "stashed", "first mine", "firs"],
  });
});

test.each([
  ["folded", "a: >-\r\n  one &&\r\n  two\r\n", "one && two"],
  ["escaped", 'a: "one = \\"two\\"\\nthree"', 'one = "two"\nthree'],
  ["in a flow list", "a: [one,two]", "two"],
  ["with another version", "image: example.org/a:v1.2.3", "example.org/a:v1.2.4"],
  ["as a shorter duration", "a: 1h", "1h0m0s"],
])("a committed text is found if its file has it %s", (_, file, text) => {
  expect(placeOf(repository({ "a.yaml": file }), text)).toBe("commit");
});

test("a file that git only decrypts for a diff has no committed text", () => {
  const root = repository({ "a.yaml": "ENC", ".gitattributes": "a.yaml diff=sops" });
  git(root, "config", "diff.sops.textconv", "echo decrypted #");
  expect(git(root, "log", "--patch")).toContain("+decrypted");
  expect(placeOf(root, "decrypted")).toBe("nowhere");
});

test("outside a repository, nothing is committed, and nothing is ignored", () => {
  expect(placeOf(project({ "talos/a.yaml": "a: first" }), "first")).toBe("working tree");
});

test("a file that a configured filter encrypts is as private as an ignored file", () => {
  const root = repository({ ".gitattributes": "crypt.* filter=git-crypt\nb.yaml filter=other\n" });
  git(root, "config", "filter.git-crypt.clean", "wc -c");
  const files = { "crypt.yaml": "first", "crypt.conf": "second", "b.yaml": "third" };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(root, "talos", name), text);
  const findPrivate = () => findPrivateFiles(join(root, "talos"), Object.keys(files));
  const places = () => Object.values(files).map((text) => placeOf(root, text));
  expect(places()).toEqual(["nowhere", "nowhere", "working tree"]);
  expect(findPrivate()).toEqual(["crypt.yaml", "crypt.conf"]);
  commit(root);
  expect(places()).toEqual(["nowhere", "nowhere", "commit"]);
  expect(findPrivate()).toEqual(["crypt.yaml", "crypt.conf"]);
});
