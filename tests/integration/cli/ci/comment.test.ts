/** The verdict and the diff of the pull request comment. The README quotes `comment.md`. */

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { stackFile } from "../../../project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";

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
  const git = execa({ cwd: root });
  await git`git init`;
  await git`git add .`;
  await git`git -c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -m a`;
  const edit = (file: string, from: string, to: string) =>
    writeFileSync(join(root, file), readFileSync(join(root, file), "utf8").replace(from, to));
  edit("Pulumi.home.yaml", "v1.14.7", "v1.14.8");
  edit("patches/global/sysctls.yaml", "60", "10");

  await run("ci", "check", "out", "--base", "HEAD");
  const { stdout } = await run("ci", "comment", "out");
  await expect(`${stdout}\n`).toMatchFileSnapshot("comment.md");
});
