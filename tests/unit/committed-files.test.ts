/** A pull request can commit a file at any path where phoebe keeps a cache or a record. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { factoryWarnings } from "../../lib/config/machines/factory-catalog.ts";
import { parseSchematic } from "../../lib/config/machines/schematic.ts";
import { privateSecretsIn } from "../../lib/config/secrets/warnings.ts";
import { snapshotsIn } from "../../lib/rollout/snapshot-store.ts";
import { assertNotCommitted, listFiles } from "../../lib/util/git.ts";
import { git, project } from "../support/project.ts";
import { cliProject } from "./cli/phoebe.ts";
import { commitLink } from "./committed-links.fixtures.ts";

function projectWithCommitted(file: string) {
  const cli = cliProject({ [file]: "[]" });
  git(cli.root, "init");
  git(cli.root, "add", "--force", file);
  return cli;
}

const useCache = (root: string) => () => assertNotCommitted(root, join(root, ".charts/a"));

test.each([".charts/a", ".charts/a/b", ".CHARTS/a"])("the committed %s is refused", (file) => {
  expect(useCache(projectWithCommitted(file).root)).toThrow(`${file}, where phoebe keeps`);
});

test("a committed file with a similar name is accepted", () => {
  expect(useCache(projectWithCommitted(".charts/ab").root)).not.toThrow();
});

test("a cache behind a committed link is refused", () => {
  const root = project();
  commitLink(root, ".charts", "folder");
  expect(useCache(root)).toThrow("symbolic link");
});

test("a cache in a submodule is refused", () => {
  const root = project();
  git(root, "init");
  git(root, "update-index", "--add", "--cacheinfo", `160000,${"1".repeat(40)},.charts`);
  expect(useCache(root)).toThrow("git tracks");
});

test("a committed file does not count as the newest etcd snapshot", () => {
  const { root } = projectWithCommitted("backups/home-1234abcd-20270101T000000Z-upgrade.db");
  const snapshots = snapshotsIn(join(root, "backups"), { name: "home", id: "1234abcd" }, root);
  expect(() => snapshots.newest()).toThrow("git tracks");
});

test("a committed list of extensions is not used", async () => {
  const { root } = projectWithCommitted(".factory/127.0.0.1-1-v1.14.1.json");
  const text = "customization: { systemExtensions: { officialExtensions: [siderolabs/a] } }";
  const settings = { imageFactoryUrl: "http://127.0.0.1:1", talosVersion: "v1.14.1" };
  const warnings = await factoryWarnings(root, settings, [parseSchematic("s.yaml", text)]);
  expect(warnings.join()).toContain("git tracks");
});

test.each([
  ["ci comment out", "out/preview.txt.status"],
  ["ci report out", "out/up.json"],
])("phoebe %s does not publish the committed %s", async (command, file) => {
  expect(await projectWithCommitted(file).run(...command.split(" "))).toMatchObject({
    stdout: "",
    stderr: expect.stringContaining(`git tracks ${file}`),
  });
});

/** Commits a folder that git takes for a repository of its own, with this config. */
function commitBareRepository(config: string) {
  const root = project({
    "patches/HEAD": "ref: refs/heads/main",
    "patches/objects/.keep": "",
    "patches/refs/.keep": "",
    "patches/config": config,
  });
  git(root, "init");
  git(root, "add", ".");
  return join(root, "patches");
}

test("git runs no command from a committed config", () => {
  const folder = commitBareRepository(
    "[core]\nrepositoryformatversion = 0\nworktree = .\nfsmonitor = touch ran",
  );
  privateSecretsIn(folder, "a.yaml", "password: hunter2");
  expect(() => listFiles(folder)).toThrow("bare repository");
  expect(existsSync(join(folder, "ran"))).toBe(false);
});

test("a committed repository cannot hide a patch's values", () => {
  expect(privateSecretsIn(commitBareRepository(""), "a.yaml", "password: hunter2")).toEqual([]);
});
