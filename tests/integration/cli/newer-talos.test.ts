/** What the checking commands say about a Talos that is newer than their talosctl. */

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { packageScript } from "../../../lib/util/paths.ts";
import { git, project, stackFile } from "../../support/project.ts";
import { nextTalos } from "../../support/talosctl-release.ts";
import { cliProject } from "../../unit/cli/phoebe.ts";

const newer = stackFile({ talosVersion: nextTalos });

/** Commits one stack file, and leaves another in the working tree. */
function pullRequest(base: string, head: string) {
  const files = { "Pulumi.home.yaml": base, ".gitignore": "talsecret.yaml\nnode_modules\n" };
  const { root, run } = cliProject(files);
  git(root, "init");
  git(root, "add", ".");
  git(root, "commit", "--message=stack");
  writeFileSync(join(root, "Pulumi.home.yaml"), head);
  return { root, run };
}

test("a pull request passes, and every check says why it did not run", async () => {
  const { root } = pullRequest(stackFile(), newer);
  const results = project();
  const args = ["ci", "check", results, "--base", "HEAD"];
  const { exitCode, all } = await execa(process.execPath, [packageScript("cli/main.ts"), ...args], {
    cwd: root,
    reject: false,
    all: true,
  });

  expect(exitCode, all).toBe(0);
  const read = (file: string) => readFileSync(join(results, file), "utf8");
  expect(read("validation.txt")).toMatch(/home.yaml: unchecked.*talosctl \S+ is too old/s);
  expect(read("render.txt")).toMatch(/were not rendered.*talosctl \S+ is too old/s);
});

test("validate does not call an unchecked stack valid", async () => {
  const { exitCode, stdout } = await cliProject({ "Pulumi.home.yaml": newer }).run(
    "validate",
    "--json",
  );
  expect(JSON.parse(stdout)).toMatchObject({ valid: null, stacks: [{ valid: null }] });
  expect(exitCode).toBe(3);
});

test("a mistake that needs no talosctl to be found still fails", async () => {
  const broken = stackFile({ talosVersion: nextTalos, apps: "missing" });
  const { exitCode, stdout } = await cliProject({ "Pulumi.home.yaml": broken }).run("validate");
  expect(stdout).toMatch(/invalid.*missing.*is too old/s);
  expect(exitCode).toBe(1);
});

test("the diff of a reverted upgrade is unchecked too", async () => {
  const { exitCode, stderr } = await pullRequest(newer, stackFile()).run("render", "--diff=HEAD");
  expect(stderr).toMatch(/Cannot compare with HEAD.*is too old/s);
  expect(exitCode).toBe(3);
});

test("the diff with a commit that this version of phoebe rejects is unchecked", async () => {
  const base = stackFile({ allow: ["rebuild-cni"] });
  const { exitCode, stderr } = await pullRequest(base, stackFile()).run("render", "--diff=HEAD");
  expect(stderr).toMatch(/Cannot compare with HEAD.*check\/rebuild-cni/s);
  expect(exitCode).toBe(3);
});
