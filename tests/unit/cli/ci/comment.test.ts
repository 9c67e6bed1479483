/** The verdict and the diff of the pull request comment. The README quotes `comment.md`. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { formatComment, type Results } from "../../../../cli/ci/comment.ts";
import { stackFile } from "../../../project.ts";
import { cliProject } from "../phoebe.ts";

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

const passed: Results = {
  "config-diff.json": "[]",
  "render.txt.status": "passed",
  "validation.txt.status": "passed",
  "rebuild.txt.status": "passed",
};

test.each<[Results, string]>([
  [{}, "✅ No machine config changes; all checks pass"],
  [{ "rebuild.txt.status": "unchecked" }, "; Rebuild could not be checked"],
  [{ "config-diff.json": "[1]" }, "⚠️ Machine configs could not be checked"],
  [{ "preview.txt.status": "failed" }, "❌ Preview failed; "],
  [{ "rehearsal.txt.status": "did not finish" }, "❌ Rehearsal did not finish; "],
  [{ "rebuild.txt.status": undefined }, "❌ Rebuild did not finish; "],
  [{ "rebuild.txt.status": "[a](b)" }, "❌ Rebuild did not finish; "],
])("the verdict on %j", (results, verdict) => {
  expect(formatComment({ ...passed, ...results }).split("\n")[0]).toContain(verdict);
});
