/** Files with secrets in plain text are accepted only on evidence that git will not commit them. */
import { chmodSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, describe, expect, test, vi } from "vitest";
import { stringify } from "yaml";
import { readStack } from "../../../../lib/config/load.ts";
import { generateSecrets } from "../../../../lib/config/machines/generate.ts";
import { openSecrets, readSecretsFile } from "../../../../lib/config/secrets/bundle.ts";
import { assertKeptOutOfGit } from "../../../../lib/config/secrets/plaintext-files.ts";
import { defaultSettings, git, project } from "../../../support/project.ts";

// This version's keys are quick to generate.
const bundle = stringify(await generateSecrets("v1.6"));

afterEach(() => void vi.unstubAllEnvs());

/** Creates a repository with two bundles, of which git ignores `private/s.yaml`. */
function repository(files: Record<string, string> = {}): string {
  const root = project({
    "public/s.yaml": bundle,
    "private/s.yaml": bundle,
    ".gitignore": "/private/\n",
    ...files,
  });
  git(root, "init", "--quiet");
  return root;
}

/** Prepares a repository, and returns the value of `phoebe:secrets`. */
type Setup = (root: string) => string;

const linkTo = (target: string, file: string) => (root: string) => {
  symlinkSync(target, join(root, "link"));
  return file;
};
const withEnv = (name: string, value: string) => () => {
  vi.stubEnv(name, value);
  return "private/s.yaml";
};

describe("plaintext is refused", () => {
  test.each<[string, Setup, string]>([
    ["if git does not ignore it", () => "public/s.yaml", "git does not ignore it"],
    ["behind a linked folder", linkTo("public", "link/s.yaml"), "git does not ignore it"],
    [
      "behind a link that git ignores",
      (root) => {
        symlinkSync("../public/s.yaml", join(root, "private/link"));
        return "private/link";
      },
      "git does not ignore it",
    ],
    ["in another repository", () => join(repository(), "public/s.yaml"), "git does not ignore it"],
    [
      "if git tracks it despite .gitignore",
      (root) => {
        git(root, "add", "--force", "private");
        return "private/s.yaml";
      },
      "git rm --cached",
    ],
    [
      "if another user owns the repository",
      withEnv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1"),
      "safe.directory",
    ],
    ["if git is not installed", withEnv("PATH", "/nowhere"), "git cannot be run"],
    [
      "in a worktree whose repository is not mounted",
      (root) => {
        writeFileSync(join(root, "private/.git"), "gitdir: /nowhere\n");
        return "private/s.yaml";
      },
      "git cannot confirm",
    ],
    [
      "in a work tree that only the environment names",
      (root) => {
        const workTree = project({ "s.yaml": bundle });
        vi.stubEnv("GIT_DIR", join(root, ".git"));
        vi.stubEnv("GIT_WORK_TREE", workTree);
        return join(workTree, "s.yaml");
      },
      "git does not ignore it",
    ],
  ])("%s", (_, setup, message) => {
    // CI systems may trust every repository.
    vi.stubEnv("GIT_CONFIG_GLOBAL", "/dev/null");
    vi.stubEnv("GIT_CONFIG_SYSTEM", "/dev/null");
    const root = repository();
    const file = setup(root);
    expect(() => readSecretsFile(root, file)).toThrow(message);
  });
});

describe("plaintext is accepted", () => {
  const outside = () => join(project({ "s.yaml": bundle }), "s.yaml");
  test.each<[string, Setup]>([
    ["if git ignores it", () => "private/s.yaml"],
    ["behind a link to an ignored folder", linkTo("private", "link/s.yaml")],
    ["behind a link out of the repository", (root) => linkTo(outside(), "link")(root)],
    ["in a git hook", withEnv("GIT_DIR", ".git")],
    [
      "outside every repository, even without git",
      () => {
        vi.stubEnv("PATH", "/nowhere");
        return outside();
      },
    ],
  ])("%s", (_, setup) => {
    const root = repository();
    expect(readSecretsFile(root, setup(root)).text).toBe(bundle);
  });
});

test("a file that is about to be ignored may be written, unless git tracks it", () => {
  const root = repository();
  const check = (file: string) => () => assertKeptOutOfGit(root, file, { willBeIgnored: true });
  git(root, "add", "public");
  expect(check("new/folder/s.yaml")).not.toThrow();
  expect(check("public/s.yaml")).toThrow("git tracks it");
});

test("patch-secrets.json is refused if git tracks it, also by validation", async () => {
  const root = repository({ "patch-secrets.json": "{}" });
  git(root, "add", "patch-secrets.json");
  const message = /patch-secrets.json.*git tracks it/s;
  await expect(openSecrets(root, "talsecret.yaml", [])).rejects.toThrow(message);
  await expect(readStack(root, "Pulumi.home.yaml", defaultSettings)).rejects.toThrow(message);
});

test.each([
  ["644", ["private/s.yaml", "private/patch-secrets.json"]],
  ["600", []],
])("files with the mode %s get warnings for %j", async (mode, files) => {
  const root = repository({ "private/patch-secrets.json": "{}" });
  for (const file of ["s.yaml", "patch-secrets.json"]) chmodSync(join(root, "private", file), mode);
  const settings = { ...defaultSettings, secrets: "private/s.yaml" };
  const { warnings } = await readStack(root, "Pulumi.home.yaml", settings);
  expect(warnings).toEqual(files.map((file) => expect.stringContaining(`chmod 600 ${file}`)));
});
