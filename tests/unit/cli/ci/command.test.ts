import { chmodSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { describe, expect, test } from "vitest";
import { parse } from "yaml";
import { newestTalosVersion } from "../../../../cli/ci/command.ts";
import { formatComment } from "../../../../cli/ci/comment.ts";
import { aboutNodes, blocker, refusal } from "../../../../lib/rollout/model/finding.ts";
import { pulumiShowingConfig } from "../../../support/fake-programs.ts";
import { project, stackFile } from "../../../support/project.ts";
import { planWith, upgrade } from "../../rollout/plan/plans.ts";
import { cliProject, phoebe } from "../phoebe.ts";

const stackWith = (version: string) => `config:\n  phoebe:talosVersion: ${version}\n`;

describe("the version of talosctl", () => {
  test("is the newest of any stack or node", () => {
    const newer = `${stackWith("v1.9.0")}  phoebe:nodes: [{ talosVersion: v1.15.0-beta.1 }]\n`;
    const root = project({ "Pulumi.a.yaml": stackWith("v1.14.1"), "Pulumi.b.yaml": newer });
    expect(newestTalosVersion(root)).toBe("v1.15.0-beta.1");
  });

  test("cannot inject a path into the download URL", () => {
    const root = project({ "Pulumi.a.yaml": stackWith("v9.0.0/../../../../other/repo/v1") });
    expect(() => newestTalosVersion(root)).toThrow("is not a version");
  });
});

test("ci preview refuses symlinks that leave the repository, even broken ones", async () => {
  const cwd = project({ "a/b/.keep": "" });
  symlinkSync(join(project(), "talsecret.yaml"), join(cwd, "values.yaml"));
  symlinkSync("../..", join(cwd, "a/b/up"));
  symlinkSync("a/b/up/../../created-by-a-login.json", join(cwd, "Pulumi.json"));
  symlinkSync("schematic.yaml", join(cwd, "inside.yaml"));
  symlinkSync("ignored/talosconfig", join(cwd, "broken-inside"));
  await execa("git", ["init"], { cwd });
  await execa("git", ["add", "."], { cwd });
  const { stderr } = await phoebe(cwd, ["ci", "preview", "out"]);
  expect(stderr.split("\n")).toEqual([
    "Pulumi.json leads outside the git repository",
    "values.yaml leads outside the git repository",
  ]);
});

test("ci preview does not run if git cannot list the links", async () => {
  const { stderr } = await phoebe(project({ ".git/HEAD": "damaged" }), ["ci", "preview", "out"]);
  expect(stderr).toMatch(/^Cannot list the files in .*not a git repository/);
});

test("by default, ci preview does not let a stack run a command to fetch its secrets", async () => {
  const root = project({ pulumi: '#!/bin/sh\necho "$PHOEBE_ALLOWED_SECRETS_COMMAND"\n' });
  chmodSync(join(root, "pulumi"), 0o755);
  await phoebe(root, ["ci", "preview", "out"], { PATH: root, PHOEBE_ALLOWED_SECRETS_COMMAND: "" });
  expect(readFileSync(join(root, "out/preview.txt"), "utf8")).toBe("[]\n");
});

test.each([
  ["INT", 130],
  ["TERM", 143],
])("after SIG%s, ci preview reads Pulumi's output until Pulumi has ended", async (signal, code) => {
  const script = `#!/bin/sh
    trap '/bin/sleep 0.2; echo closed the plugins; exit 1' TERM
    kill -${signal} $PPID
    for _ in 1 2 3 4 5 6 7 8 9 10; do /bin/sleep 1; done`;
  const root = project({ pulumi: script });
  chmodSync(join(root, "pulumi"), 0o755);
  const { stdout, exitCode } = await phoebe(root, ["ci", "preview", "out"], { PATH: root });
  expect([stdout, exitCode]).toEqual([expect.stringContaining("closed the plugins"), code]);
  expect(readFileSync(join(root, "out/preview.txt.status"), "utf8")).toBe("did not finish");
});

describe("ci preview with an encrypted setting", () => {
  const endpoint = "https://hidden.example:6443";
  const config = { "phoebe:endpoint": { value: endpoint, secret: true } };

  async function previewAndComment(configScript: string) {
    const pulumi = `
      if [ "$1" = config ]; then ${configScript}; exit; fi
      echo "certSANs: hidden.example"
      echo "unreachable: hidden.example" >&2
      echo "arguments: $*"
      exit 1`;
    const files = { "Pulumi.home.yaml": stackFile({ endpoint: { secure: "v1:a:b" } }) };
    const { root, run } = cliProject(files, { pulumi });
    const { stdout: log } = await run("ci", "preview", "out", "--stack", "home");
    return { root, log, comment: (await run("ci", "comment", "out")).stdout };
  }

  test("keeps its value out of the job's log and the comment", async () => {
    const { root, log, comment } = await previewAndComment(
      pulumiShowingConfig(JSON.stringify(config)),
    );
    // The job uploads the saved file.
    for (const text of [log, comment, readFileSync(join(root, "out/preview.txt"), "utf8")]) {
      expect(text).not.toContain("hidden.example");
      expect(text).toContain("certSANs: (redacted)");
      expect(text).toContain("unreachable: (redacted)");
    }
    expect(log).toMatch(
      /^arguments: preview --diff --non-interactive --color=never --stack=home$/m,
    );
  });

  test("does not run if the value to hide cannot be read", async () => {
    expect((await previewAndComment("false")).comment).toContain("no results");
  });
});

describe("the pull request comment", () => {
  const commentOn = (json: string) =>
    formatComment({ "preview.txt": "1 to update", "validation.txt": "Passed", "plan.json": json });

  test("shows the plan and the checks, and sends approvers to the diff", () => {
    const plan = planWith({
      work: { actions: [{ ...upgrade, hostname: "c1", phase: "upgrade" }] },
    });
    expect(commentOn(JSON.stringify(plan))).toMatch(
      /c1 +Talos 1.14.1 → 1.14.2: reboots.*Passed.*1 to update.*Files changed/s,
    );
  });

  test("shows why a change is refused", () => {
    const plan = planWith({
      prevented: { refusals: [aboutNodes(["c1"], refusal("role", "a node keeps its role"))] },
    });
    expect(commentOn(JSON.stringify(plan))).toMatch(
      /Refused.*\n- \[role] c1: a node keeps its role/,
    );
  });

  test("says that no node changes only if it can read the plan", () => {
    expect(commentOn(JSON.stringify(planWith({})))).toContain("No node changes.");
    for (const json of ["{", "{}"]) expect(commentOn(json)).toContain("The plan cannot be read.");
  });

  test("keeps output with backticks inside its code block", () => {
    const comment = formatComment({ "preview.txt": "`````\n# not a heading" });
    expect(comment).toContain("````diff\n```\n# not a heading\n````\n");
  });

  test.each(["+a line\n", "`"])("fits GitHub's limit with long output of %j", (text) => {
    expect(formatComment({ "preview.txt": text.repeat(100_000) }).length).toBeLessThan(65_536);
  });
});

describe("phoebe integrate", () => {
  async function integrate(files: Record<string, string> = {}) {
    const gitRoot = project({ "talos/Pulumi.home.yaml": stackWith("v1.14.3"), ...files });
    await execa("git", ["init", gitRoot]);
    const { stdout } = await phoebe(join(gitRoot, "talos"), [
      "integrate",
      "github",
      "renovate",
      "mise",
    ]);
    return { stdout, read: (path: string) => readFileSync(join(gitRoot, path), "utf8") };
  }

  test("writes files for the project's folder", async () => {
    const { read } = await integrate();
    const workflow = ".github/workflows/phoebe-talos.yaml";
    expect(parse(read(workflow))).toMatchObject({
      on: { pull_request: { paths: ["talos/**", workflow] } },
      defaults: { run: { "working-directory": "talos/" } },
    });
    expect(parse(read(".github/workflows/phoebe-talos-upgrade.yaml"))).toMatchObject({
      name: "phoebe-talos-upgrade",
      on: { push: { paths: ["talos/**"] } },
      env: { PREVIEW_WORKFLOW: "phoebe-talos.yaml" },
      defaults: { run: { "working-directory": "talos/" } },
    });
    expect(read("talos/mise.toml")).toContain('talosctl = "1.14.3"');
    expect(read("renovate.json")).not.toContain("lab/");
    const [pattern] = JSON.parse(read("renovate.json")).customManagers[0].matchStrings;
    expect(stackWith("v1.14.3").match(pattern)?.groups?.currentValue).toBe("v1.14.3");
  });

  test("pins Helm 4, and kubectl in the stacks' newest Kubernetes version", async () => {
    const { read } = await integrate({
      "talos/Pulumi.other.yaml": "config:\n  phoebe:kubernetesVersion: v1.38.2\n",
    });
    expect(read("talos/mise.toml")).toMatch(/^kubectl = "1\.38\.2"\nhelm = "4\./m);
  });

  test.each([".renovaterc.json5", ".github/renovate.json5", "renovate.json"])(
    "keeps existing files, and writes a preset for %s",
    async (config) => {
      const { stdout, read } = await integrate({ [config]: "{}", "talos/mise.toml": "# mine" });
      expect([read(config), read("talos/mise.toml")]).toEqual(["{}", "# mine"]);
      expect(stdout).toContain(`//talos/renovate-preset" to "extends" in ${config}`);
    },
  );
});

test("a blocked plan fails ci preview, and the comment names its stack", async () => {
  const blocked = [aboutNodes(["c1"], blocker("newer-version", "it runs a newer Talos"))];
  const plan = JSON.stringify(planWith({ prevented: { blocked } }));
  const { run } = cliProject({ plan }, { pulumi: '/bin/cp plan "$PHOEBE_SAVE_PLAN"' });
  expect((await run("ci", "preview", "out/stacks/home")).exitCode).toBe(1);
  expect((await run("ci", "comment", "out")).stdout).toMatch(/^### ❌ Plan of home failed/);
});
