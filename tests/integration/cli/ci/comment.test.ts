/** The verdict and the diff of the pull request comment. A guide quotes `comment.md`. */

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { stackFile } from "../../../project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";

async function commitAll(root: string): Promise<void> {
  const git = execa({ cwd: root });
  await git`git init`;
  await git`git add .`;
  await git`git -c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -m a`;
}

test("a typical comment", async () => {
  const nodes = ["cp-1", "cp-2", "cp-3", "worker-1"].map((hostname, index) => ({
    hostname,
    role: index < 3 ? "controlplane" : "worker",
    address: `192.168.1.1${index + 1}`,
    installDisk: "/dev/sda",
  }));
  const { root, run } = cliProject({
    "Pulumi.home.yaml": stackFile({ nodes, talosVersion: "v1.14.7", apps: [] }),
    "patches/global/sysctls.yaml": 'machine: { sysctls: { vm.swappiness: "60" } }\n',
  });
  await commitAll(root);
  const edit = (file: string, from: string, to: string) =>
    writeFileSync(join(root, file), readFileSync(join(root, file), "utf8").replace(from, to));
  edit("Pulumi.home.yaml", "v1.14.7", "v1.14.8");
  edit("patches/global/sysctls.yaml", "60", "10");

  await run("ci", "check", "out", "--base", "HEAD");
  const { stdout } = await run("ci", "comment", "out");
  await expect(`${stdout}\n`).toMatchFileSnapshot("comment.md");
});

test.each([
  [["c1"], ["c1", "w1"], { after: "home/w1" }],
  [["c1", "w1"], ["c1"], { before: "home/w1" }],
  [["c1", "w1"], ["c1", "w2"], { before: "home/w1", after: "home/w2" }],
])("the saved diff from the nodes %j to %j names %j", async (before, after, names) => {
  const stackOf = (hostnames: string[]) =>
    stackFile({
      apps: [],
      nodes: hostnames.map((hostname, index) => ({
        hostname,
        role: index === 0 ? "controlplane" : "worker",
        address: `192.0.2.1${index}`,
        installDisk: "/dev/sda",
      })),
    });
  const { root, run } = cliProject({ "Pulumi.home.yaml": stackOf(before) });
  await commitAll(root);
  writeFileSync(join(root, "Pulumi.home.yaml"), stackOf(after));

  await run("render", "--diff", "HEAD", "--save-diff", "diff.json");
  const saved = JSON.parse(readFileSync(join(root, "diff.json"), "utf8"));
  expect(saved).toContainEqual({ ...names, edits: [expect.anything()] });
});
