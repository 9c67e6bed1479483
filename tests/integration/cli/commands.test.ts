/**
 * `cliProject` creates a project with the two-node stack `home`, from extra files and fake tools
 * (shell scripts). The only real tools on its PATH are talosctl and git.
 */

import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { describe, expect, test } from "vitest";
import { quote, writeScript } from "../../../lab/shell.ts";
import { defaultSettings, git, stackFile } from "../../support/project.ts";
import { cliProject } from "../../unit/cli/phoebe.ts";

describe("values that only Pulumi can read", () => {
  const secure = { secure: "v1:a:b" };
  const nodes = [{ ...defaultSettings.nodes[0], address: secure, installDisk: secure }];
  const encrypted = { "Pulumi.home.yaml": stackFile({ endpoint: secure, nodes }) };

  // Pulumi would send the user's credentials to the backend or secrets provider of a pull request.
  describe.each([
    ["an encrypted setting", encrypted],
    ["an ESC environment", { "Pulumi.home.yaml": stackFile({}, { environment: ["shared"] }) }],
  ])("with %s", (_, files) => {
    test.each([
      "validate",
      "render",
      "render --diff HEAD",
      "validate --rebuild",
      "ci check out --base HEAD",
    ])("%s does not run Pulumi", async (command) => {
      const { root, run } = cliProject(files, { pulumi: ': > "$HOME/ran"; exit 1' });
      git(root, "init");
      git(root, "add", ".");
      git(root, "commit", "--message=first");
      const { stdout, stderr } = await run(...command.split(" "));
      expect(existsSync(join(root, "bin/ran"))).toBe(false);
      expect(stdout + stderr).toContain("because this command uses no credentials");
    });
  });

  test("validate passes, and names what it did not read", async () => {
    const { stdout, exitCode } = await cliProject(encrypted).run("validate");
    expect(stdout).toContain("for endpoint, nodes[0].address, nodes[0].installDisk, because");
    expect(exitCode, stdout).toBe(0);
  });
});

test("a command uses the project's only stack if Pulumi has selected none", async () => {
  const files = { "Pulumi.home.yaml": stackFile({ talosVersion: "wrong" }) };
  const { stderr } = await cliProject(files, { pulumi: "exit 255" }).run("status");
  expect(stderr).toContain('talosVersion: "wrong"');
});

describe("the tool check", () => {
  test("offers --stack in place of a missing Pulumi", async () => {
    const { run } = cliProject({ "Pulumi.work.yaml": stackFile() });
    expect((await run("status")).stderr).toMatch(
      /--stack with one of: home.*pulumi is not installed/s,
    );
  });
});

test("validate --json reports every stack, and fails if one is invalid", async () => {
  const broken = stackFile({ clusterName: "broken", secrets: undefined, talosVersion: "latest" });
  const { stdout, exitCode } = await cliProject({ "Pulumi.broken.yaml": broken }).run(
    "validate",
    "--json",
  );
  expect(JSON.parse(stdout)).toMatchObject({
    valid: false,
    stacks: [
      { name: "broken", valid: false, error: expect.stringContaining("talosVersion") },
      { name: "home", valid: true, nodes: 2 },
    ],
  });
  expect(exitCode).toBe(1);
});

test("validate suggests a fix for a mistyped stack, without colour in a pipe", async () => {
  const { stdout } = await cliProject().run("validate", "--stack", "hone");
  expect(stdout).toBe(
    "Pulumi.hone.yaml: invalid\n  Pulumi.hone.yaml does not exist; did you mean home?",
  );
});

test("a closed pipe ends a command quietly, but not with success", async () => {
  const command = cliProject().run("validate", "--stack", "hone");
  command.stdout?.destroy();
  expect(await command).toMatchObject({ exitCode: 141, stderr: "" });
});

test("render --diff works in a subfolder of the repository, and leaves no worktree", async () => {
  const repository = cliProject({ "Pulumi.home.yaml": undefined }).root;
  const cwd = join(repository, "talos");
  renameSync(cliProject().root, cwd);
  const run = execa({ cwd });
  await run`git init --quiet ${repository}`;
  await run`git add .`;
  await run`git -c user.name=test -c user.email=test@example.org commit --message=first`;
  writeFileSync(join(cwd, "patches/global/time.yaml"), "machine: { time: { servers: [new] } }");

  const { stdout } = await run`node ${join(process.cwd(), "cli/main.ts")} render --diff HEAD`;
  expect(stdout).toMatch(/\+\+\+ after\/home\/c1.yaml.*\n- +- time.example\n\+ +- new\n/s);
  expect((await run`git worktree list`).stdout.split("\n")).toHaveLength(1);
});

test.each([["--all"], ["patches"]])(
  "render --diff in a pre-commit hook leaves git commit %s its files",
  (argument) => {
    const { root } = cliProject();
    git(root, "init");
    git(root, "add", ".");
    git(root, "commit", "--message=first");
    const main = quote(join(process.cwd(), "cli/main.ts"));
    writeScript(join(root, ".git/hooks/pre-commit"), [`node ${main} render --diff HEAD`]);
    writeScript(join(root, ".git/hooks/post-checkout"), ["exit 1"]);
    writeFileSync(join(root, "patches/global/time.yaml"), "machine: { time: { servers: [new] } }");

    git(root, "commit", "--message=second", argument);

    expect(String(git(root, "diff", "--name-only", "HEAD~", "HEAD")).trim()).toBe(
      "patches/global/time.yaml",
    );
  },
);

test("render --diff prints colors on a terminal, and none as text", async () => {
  const { root } = cliProject();
  const run = execa({ cwd: root, env: { FORCE_COLOR: "1" } });
  await run`git init --quiet`;
  await run`git add .`;
  await run`git -c user.name=test -c user.email=test@example.org commit --message=first`;
  writeFileSync(join(root, "patches/global/time.yaml"), "machine: { time: { servers: [new] } }");

  const terminal =
    "data:text/javascript,Object.assign(process.stdout,{isTTY:true,hasColors:()=>true})";
  const main = join(process.cwd(), "cli/main.ts");
  const { stdout } = await run`node --import ${terminal} ${main} render --diff HEAD`;
  expect(stdout).toContain("\x1b[32m+");
  expect(stdout).not.toContain("\\u001b");
});

describe("an encryption key that a patch has in plain text", () => {
  const secret = btoa("thirty-two bytes of a secret key");
  const providers = [{ secretbox: { keys: [{ name: "key2", secret }] } }];
  const config = { resources: [{ resources: ["secrets"], providers }] };
  const patch = { apiVersion: "v1alpha1", kind: "KubeEtcdEncryptionConfig", config };

  function projectIgnoring(pattern: string) {
    const project = cliProject({
      ".gitignore": pattern,
      "patches/controller/encryption.yaml": JSON.stringify(patch),
    });
    git(project.root, "init");
    git(project.root, "add", ".");
    git(project.root, "commit", "--message=first");
    return project;
  }

  test("is hidden by render if git ignores the patch", async () => {
    const { root, run } = projectIgnoring("encryption.yaml");
    const printed = await run("render");
    const compared = await run("render", "--diff", "HEAD", "--save-diff", "diff.json");
    await run("render", "--out", "out");
    const written = ["diff.json", "out/home/c1.yaml"].map((file) =>
      readFileSync(join(root, file), "utf8"),
    );
    for (const text of [printed.stdout, compared.stdout, ...written]) {
      expect(text).not.toContain(secret);
      expect(text).toContain("(redacted)");
    }
  });

  test("is shown by render if it is committed, so that a commit cannot hide its edits", async () => {
    expect((await projectIgnoring("").run("render")).stdout).toContain(secret);
  });
});

test("import refuses a factory with a login, and does not print its password", async () => {
  const url = "https://ada:hunter2@127.0.0.1:1";
  const { stdout, stderr } = await cliProject().run("import", "c1.yaml", "--image-factory", url);
  expect(stderr).toContain("with a login");
  expect(stdout + stderr).not.toContain("hunter2");
});
