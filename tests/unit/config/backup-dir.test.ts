import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { prepareBackupDir } from "../../../lib/config/backup-dir.ts";
import { isIgnored, listFiles } from "../../../lib/util/git.ts";
import { git, project } from "../../support/project.ts";

test.each(["new/snapshots", ".", "patches", "negated"])(
  "git ignores snapshots in %s, and no other file",
  (folder) => {
    const root = project({ ".gitignore": "*.log", "negated/.gitignore": "*.db\n!*.db\n" });
    git(root, "init", "--quiet");
    git(root, "add", ".");

    prepareBackupDir(join(root, folder));
    for (const file of ["home.db", "home.db.12.part", "old.log", "notes.md"])
      writeFileSync(join(root, folder, file), "");

    const untracked = listFiles(root, "--others", "--exclude-standard", "--exclude=.gitignore");
    expect(untracked).toEqual([join(folder, "notes.md")]);
  },
);

test("snapshots are ignored in a repository that is created later", () => {
  const root = project();
  prepareBackupDir(root);
  git(root, "init", "--quiet");
  expect(isIgnored(root, "home.db")).toBe(true);
});

test("phoebe's .gitignore covers the backup guide's snapshot names in any folder", () => {
  const root = project({ ".gitignore": readFileSync(".gitignore", "utf8") });
  git(root, "init", "--quiet");
  const guide = readFileSync("docs/guides/back-up-and-restore.md", "utf8");
  const names = guide.match(/(?<=backups\/)(rescued|restored)[^\s`)]*/g) ?? [];
  expect(names).not.toEqual([]);
  expect(names.filter((name) => !isIgnored(root, `elsewhere/${name}`))).toEqual([]);
});

test("a snapshot is ignored although a negation matches its name", () => {
  const root = project({ ".gitignore": "*.db\n*.db.*\n!home-*\n" });
  git(root, "init", "--quiet");
  prepareBackupDir(root, "home-1.db");
  expect(isIgnored(root, "home-1.db")).toBe(true);
});
