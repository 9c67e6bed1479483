/** Replaces each file of a stack with something that must not be read. */

import { symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { readText } from "../../../lib/util/reader.ts";
import { git, project } from "../../support/project.ts";

test("git's own files, which may hold a token, are not part of the repository", () => {
  const root = project();
  git(root, "init", "--quiet");
  symlinkSync(".git/config", join(root, "values.yaml"));
  expect(() => readText(root, "values.yaml")).toThrow("leads into git's own folder");
});

test.each(["../repo-secrets/key", "../repo..secrets/key", "link/key"])(
  "%s is outside repo/, although its path begins with the same letters",
  (path) => {
    const folder = project({
      "repo/Pulumi.yaml": "",
      "repo-secrets/key": "",
      "repo..secrets/key": "",
    });
    const root = join(folder, "repo");
    git(root, "init", "--quiet");
    symlinkSync("../repo-secrets", join(root, "link"));
    expect(() => readText(root, path)).toThrow("leads outside the git repository");
  },
);

test.each(["..data/a.yaml", ".github/a.yaml"])("%s is an ordinary path", (path) => {
  expect(readText(project({ [path]: "a" }), path)).toBe("a");
});

test.each([".GIT/config", "sub/.git/config"])("%s counts as git's own folder", (path) => {
  expect(() => readText(project({ [path]: "" }), path)).toThrow("leads into git's own folder");
});

test("a project reads the whole repository around it, also through a link to its folder", () => {
  const repository = project({ "talos/Pulumi.yaml": "", "flux/a.yaml": "a" });
  git(repository, "init", "--quiet");
  symlinkSync("../flux", join(repository, "talos/linked"));
  const alias = join(project(), "alias");
  symlinkSync(repository, alias);
  for (const path of ["../flux/a.yaml", "linked/a.yaml"])
    expect(readText(join(alias, "talos"), path)).toBe("a");
});
