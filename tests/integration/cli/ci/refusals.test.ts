import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { git, stackFile } from "../../../support/project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";

const base = { talosVersion: "v1.14.2", apps: [], imageFactoryUrl: "http://127.0.0.1:1" };
const revert = { ...base, talosVersion: "v1.14.1" };

test.each([
  [
    "another pod subnet",
    "patches/global/subnet.yaml",
    "cluster: { network: { podSubnets: [10.99.0.0/16] } }",
    /^### ❌ Validation failed.*\[immutable-setting]/s,
  ],
  [
    "a revert without its override",
    "Pulumi.home.yaml",
    stackFile(revert),
    /^### ❌ Validation failed.*\[newer-version].*downgrade\/v1.14.2/s,
  ],
  [
    "a revert with its override",
    "Pulumi.home.yaml",
    stackFile({ ...revert, allow: ["downgrade/v1.14.2"] }),
    /^### ✅/,
  ],
])("ci check judges %s as a run would", async (_, file, text, expected) => {
  const { root, run } = cliProject({ "Pulumi.home.yaml": stackFile(base) });
  git(root, "init");
  git(root, "add", ".");
  git(root, "commit", "--message=Base");
  writeFileSync(join(root, file), text);
  const { exitCode } = await run("ci", "check", "out", "--base", "HEAD");
  const { stdout } = await run("ci", "comment", "out");
  expect(stdout).toMatch(expected);
  expect(exitCode).toBe(stdout.startsWith("### ✅") ? 0 : 1);
});
