/** How a rehearsal ends before it starts a lab. `tests/e2e/rehearse.test.ts` runs whole ones. */
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { writeScript } from "../../../lab/shell.ts";
import { packageRoot } from "../../../lib/util/paths.ts";
import { git, project, stackFile } from "../../project.ts";
import { nextTalos } from "../../talosctl-release.ts";

/** Creates a user's project with a committed stack, and then edits its stack file. */
function projectWithEdit(edited: string): string {
  const root = project({
    "Pulumi.yaml": "name: infra\nruntime: nodejs\n",
    "Pulumi.home.yaml": stackFile(),
    ".gitignore": "talsecret.yaml\nnode_modules\n",
    "node_modules/phoebe/package.json": "{}",
    "node_modules/phoebe/index.js": "",
  });
  git(root, "init");
  git(root, "add", ".");
  git(root, "commit", "--message=stack");
  writeFileSync(join(root, "Pulumi.home.yaml"), edited);
  return root;
}

/** Rehearses a project from this repository's folder, without internet access or cached tools. */
const rehearse = (root: string, env: Record<string, string> = {}) =>
  execa(process.execPath, ["lab/main.ts", "rehearse", root, "--no-data"], {
    cwd: packageRoot,
    env: { LAB_TOOLS: project(), LAB_PUBLISHERS: "http://127.0.0.1:1", ...env },
    reject: false,
    all: true,
  });

test("a folder that is no project is named", async () => {
  const root = project();
  expect((await rehearse(root)).all).toContain(`${root} has no Pulumi.yaml`);
});

test("if the project has not installed phoebe, the error says to run npm ci", async () => {
  const root = project({ "Pulumi.yaml": "name: infra\n" });
  expect((await rehearse(root)).all).toContain(`not installed in ${root}. Run npm ci there.`);
});

test("--no-data does not run Pulumi to decrypt a setting", async () => {
  const bin = project();
  writeScript(join(bin, "pulumi"), [`: > ${bin}/ran`, "exit 1"]);
  const root = projectWithEdit(stackFile({ endpoint: { secure: "v1:a:b" } }));
  const { all } = await rehearse(root, { PATH: `${bin}:${process.env.PATH}` });
  expect(all).toContain("is encrypted. Override it with --set");
  expect(existsSync(join(bin, "ran"))).toBe(false);
});

test("a Talos whose talosctl cannot be downloaded is not rehearsed, and leaves git clean", async () => {
  const root = projectWithEdit(stackFile({ talosVersion: nextTalos }));
  const { exitCode, all } = await rehearse(root);
  expect(all).toContain(`Not rehearsed: talosctl ${nextTalos} could not be downloaded`);
  expect(exitCode).toBe(3);
  const { stdout } = await execa("git", ["status", "--porcelain"], { cwd: root });
  expect(stdout).toBe(" M Pulumi.home.yaml");
});
