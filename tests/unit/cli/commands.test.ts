/**
 * `cliProject` creates a project with the two-node stack `home`, from extra files and fake tools
 * (shell scripts). The only real tools on its PATH are talosctl and git.
 */
import { existsSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { formatMachine } from "../../../cli/init/format.ts";
import { openSelectedStack } from "../../../cli/stack.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import type { Machine } from "../../../lib/setup/new-stack.ts";
import { defaultSettings, git, stackFile } from "../../project.ts";
import { cliProject } from "./phoebe.ts";

/** A fake Pulumi that prints what `pulumi config --json --show-secrets` would. */
function pulumiWithSecrets(secrets: object) {
  const entries = Object.entries({ ...defaultSettings, ...secrets }).map(([key, value]) => [
    `phoebe:${key}`,
    { value: typeof value === "string" ? value : JSON.stringify(value), secret: key in secrets },
  ]);
  return { pulumi: `printf %s '${JSON.stringify(Object.fromEntries(entries))}'` };
}

describe("project-level config", () => {
  const read = (project: string, stack: string) =>
    readStackFile(
      cliProject({ "Pulumi.yaml": project, "Pulumi.home.yaml": stack }).root,
      "Pulumi.home.yaml",
    );

  test.each([
    "{ name: infra, config: { phoebe:nodeTimeout: 5 } }",
    "{ name: infra, config: { phoebe:nodeTimeout: { value: '5' } } }",
    "{ name: phoebe, config: { nodeTimeout: { type: integer, default: 5 } } }",
  ])("applies unless the stack overrides it: %s", (project) => {
    expect(read(project, "config: {}")).toEqual({ nodeTimeout: 5 });
    expect(read(project, "config: { phoebe:nodeTimeout: 7 }")).toEqual({ nodeTimeout: 7 });
  });

  test("a key without a prefix belongs to the project", () => {
    expect(read("name: phoebe", "config: { nodeTimeout: 7 }")).toEqual({ nodeTimeout: 7 });
    expect(read("name: infra", "config: { region: eu }")).toEqual({});
    expect(() => read("name: infra", "config: { nodeTimeout: 7 }")).toThrow("phoebe:nodeTimeout");
  });
});

describe("values that only Pulumi can read", () => {
  const secure = { secure: "v1:a:b" };
  const nodes = [{ ...defaultSettings.nodes[0], address: secure, installDisk: secure }];
  const encrypted = { "Pulumi.home.yaml": stackFile({ endpoint: secure, nodes }) };
  const loggedOut = { pulumi: "echo 'error: not logged in' >&2; exit 1" };

  // Pulumi would send the user's credentials to the backend or secrets provider of a pull request.
  describe.each([
    ["an encrypted setting", encrypted],
    ["an ESC environment", { "Pulumi.home.yaml": stackFile({}, { environment: ["shared"] }) }],
  ])("with %s", (_, files) => {
    test.each([
      "validate",
      "render",
      "render --diff HEAD",
      "check-rebuild",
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

  test.runIf(process.platform === "linux")("rehearse --no-data does not run Pulumi", async () => {
    const { root, run } = cliProject(encrypted, { pulumi: ': > "$HOME/ran"; exit 1' });
    git(root, "init");
    git(root, "commit", "--allow-empty", "--message=first");
    const { stdout } = await run("rehearse", "--no-data");
    expect(existsSync(join(root, "bin/ran"))).toBe(false);
    expect(stdout).toContain("is encrypted. Override it with --set");
  });

  test.each(["backup", "status"])("%s checks an ESC value without printing it", async (name) => {
    const files = { "Pulumi.home.yaml": stackFile({}, { environment: ["shared"] }) };
    const { run } = cliProject(files, pulumiWithSecrets({ nodeTimeout: "hidden" }));
    const { stdout, stderr } = await run(name, "--stack", "org/infra/home");
    expect(stdout + stderr).toContain('nodeTimeout: "(redacted)"');
  });

  test("validate passes, and names what it did not read", async () => {
    const { stdout, exitCode } = await cliProject(encrypted).run("validate");
    expect(stdout).toContain("for endpoint, nodes[0].address, nodes[0].installDisk, because");
    expect(exitCode, stdout).toBe(0);
  });

  test("without a backend, a command that reaches the cluster stops", async () => {
    const result = await cliProject(encrypted, loggedOut).run("backup", "--stack", "home");
    expect(result).toMatchObject({
      exitCode: 1,
      stderr: expect.stringMatching(/^Pulumi could not read/),
    });
  });
});

describe("the tool check", () => {
  test("reports an outdated and a missing tool together, with where to get them", async () => {
    const { run } = cliProject(
      { "talsecret.yaml": "sops: {}\n" },
      { talosctl: "echo Tag: v1.13.2" },
    );
    const { stderr } = await run("backup", "--stack", "home");
    expect(stderr).toContain("talosctl v1.13.2 is too old. Install v1.14 or newer: https:");
    expect(stderr).toContain("sops is not installed: https:");
  });

  test("offers --stack in place of a missing Pulumi", async () => {
    expect((await cliProject().run("status")).stderr).toMatch(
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

test("validate fails in a project without stacks", async () => {
  const result = await cliProject({ "Pulumi.home.yaml": undefined }).run("validate");
  expect(result).toMatchObject({ exitCode: 1, stderr: expect.stringContaining("phoebe init") });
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

test.each(["validate", "backup --stack home"])("%s refuses stackConfigDir", async (command) => {
  const { run } = cliProject({ "Pulumi.yaml": "name: infra\nstackConfigDir: config\n" });
  expect((await run(...command.split(" "))).stderr).toContain("stackConfigDir: config is not");
});

test.each([
  ["home", "open another shell"],
  ["org/infra/test", ".lab/none/Pulumi.test.yaml"],
])("after phoebe lab env, --stack %s does not reach a real cluster", async (name, message) => {
  vi.stubEnv("PULUMI_OPTION_STACK", "test");
  vi.stubEnv("PULUMI_OPTION_CONFIG_FILE", ".lab/none/Pulumi.test.yaml");
  onTestFinished(() => void vi.unstubAllEnvs());
  await expect(openSelectedStack(name)).rejects.toThrow(message);
});

test("init wraps hardware descriptions at 100 columns, without losing a word", () => {
  const why = "Alder Lake-P Integrated Graphics Controller ".repeat(5).trim();
  const machine = { disks: [], extensions: [{ name: "siderolabs/i915", why }] };
  const text = formatMachine(machine as unknown as Machine);
  expect(text).not.toMatch(/.{101}/);
  expect(text.replace(/\s+/g, " ")).toContain(why);
});
