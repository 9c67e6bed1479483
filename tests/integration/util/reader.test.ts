/** Replaces each file of a stack with something that must not be read. */

import { execFileSync } from "node:child_process";
import { mkdirSync, rmSync, symlinkSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { readStack } from "../../../lib/config/load.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import { UserError } from "../../../lib/util/errors.ts";
import { project, secretsFile, stackFile } from "../../support/project.ts";

const release = "apps/kube-system/cilium";
const files = {
  "Pulumi.yaml": "name: infra\n",
  "Pulumi.home.yaml": stackFile(),
  "Pulumi.other.yaml": "",
  "apps/flux.yaml": "",
  "apps/kube-system/namespace.yaml": "",
  "apps/kube-system/manifests/a.yaml": "",
  [`${release}/values.yaml`]: "",
  [`${release}/after/kustomization.yaml`]: "resources: []",
};
const stackPaths = [
  ...Object.keys(files),
  "schematic.yaml",
  "patches/global/time.yaml",
  `${release}/release.yaml`,
];

const load = async (root: string) =>
  readStack(root, "Pulumi.home.yaml", readStackFile(root, "Pulumi.home.yaml"));

/** Returns the message with which a stack is refused once `create` has replaced one of its paths. */
async function refusalOf(path: string, create: (path: string) => void): Promise<string> {
  const root = project(files);
  rmSync(join(root, path), { recursive: true });
  create(join(root, path));
  const error = await load(root).catch((error) => error);
  expect(error).toBeInstanceOf(UserError);
  return error.message;
}

describe.each<[string, (path: string) => void]>([
  ["leads outside the git repository", (path) => symlinkSync(join(project(), "a"), path)],
  ["is a broken link", (path) => symlinkSync("missing", path)],
  ["cannot be read: too many symbolic links", (path) => symlinkSync(path, path)],
  ["is not a regular file", (path) => execFileSync("mkfifo", [path])],
  [
    "is larger than 32 MiB",
    (path) => {
      writeFileSync(path, "");
      truncateSync(path, 2 ** 30);
    },
  ],
])("a file is refused that %s", (reason, create) => {
  test.each(stackPaths)("%s", async (path) => {
    expect(await refusalOf(path, create)).toContain(`${path} ${reason}`);
  });
});

test.each([...stackPaths.filter((path) => !path.includes("manifests")), "talsecret.yaml"])(
  "a folder is refused in place of %s",
  async (path) => expect(await refusalOf(path, mkdirSync)).toContain(`${path} is a folder`),
);

test.each(["apps", "patches", "patches/global", "apps/kube-system/manifests"])(
  "the folder %s cannot be a link to another repository",
  async (path) => {
    const create = (link: string) => symlinkSync(join(project(files), path), link);
    expect(await refusalOf(path, create)).toContain(`${path} leads outside the git repository`);
  },
);

test.each(["apps", "patches"])("a file is refused in place of the folder %s", async (path) => {
  const message = await refusalOf(path, (file) => writeFileSync(file, ""));
  expect(message).toContain(
    `${path} cannot be read: its path has a file where a folder is expected`,
  );
});

test.each(["secrets", "patches", "schematic", "apps"])("%s cannot contain NUL", async (key) => {
  const root = project({ ...files, "Pulumi.home.yaml": stackFile({ [key]: "a\0b" }) });
  await expect(load(root)).rejects.toBeInstanceOf(UserError);
});

test("an editor's lock files are skipped, and a layer of patches may be a link", async () => {
  const root = project({ ...files, "shared/a.yaml": "machine: { sysctls: { a.b: c } }\n" });
  for (const folder of [".", "patches/global", "apps", "apps/kube-system/manifests"])
    symlinkSync("me@computer.1234", join(root, folder, ".#time.yaml"));
  symlinkSync("../shared", join(root, "patches/worker"));
  expect((await load(root)).configs.get("w1")).toContain("a.b: c");
});

test("the secrets file may be outside the repository, where errors do not quote it", async () => {
  const outside = project({ "talsecret.yaml": secretsFile, environment: "TOKEN=canary: [1]" });
  const loadWith = (name: string) =>
    load(project({ ...files, "Pulumi.home.yaml": stackFile({ secrets: join(outside, name) }) }));
  await loadWith("talsecret.yaml");
  const { message } = await loadWith("environment").catch((error) => error);
  expect(message).toContain("is not a known key");
  expect(message).not.toContain("canary");
});
