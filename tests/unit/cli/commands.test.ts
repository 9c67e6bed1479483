/**
 * `cliProject` creates a project with the two-node stack `home`, from extra files and fake tools
 * (shell scripts). The only real tool on its PATH is git.
 */

import { describe, expect, onTestFinished, test, vi } from "vitest";
import { formatMachine } from "../../../cli/init/format.ts";
import { openSelectedStack } from "../../../cli/stack.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import type { Machine } from "../../../lib/setup/new-stack.ts";
import { pulumiShowingConfig } from "../../support/fake-programs.ts";
import { defaultSettings, stackFile } from "../../support/project.ts";
import { cliProject } from "./phoebe.ts";

/** A fake Pulumi that prints what `pulumi config --json --show-secrets` would. */
function pulumiWithSecrets(secrets: object) {
  const entries = Object.entries({ ...defaultSettings, ...secrets }).map(([key, value]) => [
    `phoebe:${key}`,
    { value: typeof value === "string" ? value : JSON.stringify(value), secret: key in secrets },
  ]);
  return {
    pulumi: pulumiShowingConfig(JSON.stringify(Object.fromEntries(entries)), "org/infra/home"),
  };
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

  test.each(["backup", "status"])("%s checks an ESC value without printing it", async (name) => {
    const files = { "Pulumi.home.yaml": stackFile({}, { environment: ["shared"] }) };
    const { run } = cliProject(files, pulumiWithSecrets({ nodeTimeout: "hidden" }));
    const { stdout, stderr } = await run(name, "--stack", "org/infra/home");
    expect(stdout + stderr).toContain('nodeTimeout: "(redacted)"');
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
});

test("validate fails in a project without stacks", async () => {
  const result = await cliProject({ "Pulumi.home.yaml": undefined }).run("validate");
  expect(result).toMatchObject({ exitCode: 1, stderr: expect.stringContaining("phoebe init") });
});

test.each(["validate", "backup --stack home"])("%s refuses stackConfigDir", async (command) => {
  const { run } = cliProject({ "Pulumi.yaml": "name: infra\nstackConfigDir: config\n" });
  expect((await run(...command.split(" "))).stderr).toContain("stackConfigDir: config is not");
});

test.each([
  ["home", "open another shell"],
  ["org/infra/test", ".lab/none/Pulumi.test.yaml"],
])(
  "with PULUMI_OPTION_CONFIG_FILE, --stack %s does not reach another cluster",
  async (name, message) => {
    vi.stubEnv("PULUMI_OPTION_STACK", "test");
    vi.stubEnv("PULUMI_OPTION_CONFIG_FILE", ".lab/none/Pulumi.test.yaml");
    onTestFinished(() => void vi.unstubAllEnvs());
    await expect(openSelectedStack(name)).rejects.toThrow(message);
  },
);

test("init wraps hardware descriptions at 100 columns, without losing a word", () => {
  const why = "Alder Lake-P Integrated Graphics Controller ".repeat(5).trim();
  const machine = { disks: [], extensions: [{ name: "siderolabs/i915", why }] };
  const text = formatMachine(machine as unknown as Machine);
  expect(text).not.toMatch(/.{101}/);
  expect(text.replace(/\s+/g, " ")).toContain(why);
});

test("init quotes a partition's name, which the machine chooses, in the command that wipes it", () => {
  const volumes = [{ id: "sda4; reboot", type: "partition", partition_label: "EPHEMERAL" }];
  const machine = { disks: [{ dev_path: "/dev/sda", size: 1, volumes }], extensions: [] };
  expect(formatMachine(machine as unknown as Machine)).toContain("wipe disk 'sda4; reboot' --");
});

test.each([
  ["up", "home", "pulumi stack select --create --stack home"],
  ["preview", "home", "pulumi stack select --create --stack home"],
  ["up", "hmoe", "no stack named 'hmoe' found"],
])("%s without a state for the stack %s says: %s", async (command, stack, message) => {
  const pulumi = `echo "error: no stack named '${stack}' found" >&2; exit 255`;
  const { stdout, stderr } = await cliProject({}, { pulumi }).run(command, "--stack", stack);
  expect(stdout + stderr).toContain(message);
});

test.each([
  ["infra/home", "is locked by a run of ada@desk (process 7)"],
  ["infra/test", "the preview has started"],
  ["other/home", "the preview has started"],
])("with a lock on %s, up says for infra/home: %s", async (locked, message) => {
  const lock = JSON.stringify({ username: "ada", hostname: "desk", pid: 7 });
  const files = { [`state/.pulumi/locks/organization/${locked}/a.json`]: lock };
  const pulumi = `case $1 in
    whoami) echo '{ "url": "file://./state?metadata=skip" }';;
    stack) echo {};;
    preview) echo the preview has started; exit 1;;
  esac`;
  const { stdout, stderr } = await cliProject(files, { pulumi }).run("up", "--stack", "home");
  expect(stdout + stderr).toContain(message);
});
