/** The verdict and the diff of the pull request comment. The README quotes `comment.md`. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { formatComment, type Results } from "../../../../cli/ci/comment.ts";
import { groupDiff, summarizeDiff } from "../../../../cli/ci/config-diff.ts";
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
  "rendered.diff": "No machine config differs from main.",
  "rendered.diff.status": "passed",
  "validation.txt.status": "passed",
  "rebuild.txt.status": "passed",
};

test.each<[Results, string]>([
  [{}, "✅ No machine config changes; all checks pass"],
  [{ "rebuild.txt.status": "unchecked" }, "; Rebuild could not be checked"],
  [{ "preview.txt.status": "failed" }, "❌ Preview failed; "],
  [{ "rehearsal.txt.status": "did not finish" }, "❌ Rehearsal did not finish; "],
  [{ "rebuild.txt.status": undefined }, "❌ Rebuild did not finish; "],
  [{ "rebuild.txt.status": "[a](b)" }, "❌ Rebuild did not finish; "],
])("the verdict on %j", (results, verdict) => {
  expect(formatComment({ ...passed, ...results }).split("\n")[0]).toContain(verdict);
});

const diffOf = (node: string, ...lines: string[]) =>
  [`diff --git before/a/${node}.yaml after/a/${node}.yaml`, ...lines, ""].join("\n");
const hunk = "@@ -1 +1 @@ machine:";
const image = (from: string, to: string) => [hunk, `-  image: ${from}`, `+  image: ${to}`];

test("the same line under different keys is two changes", () => {
  const under = (key: string) => [hunk, `   ${key}:`, "+    enabled: true"];
  const diff = diffOf("c1", ...under("a")) + diffOf("c2", ...under("b"));
  expect(groupDiff(diff)).toMatch(/^@@ a\/c1 @@.* a:.*@@ a\/c2 @@.* b:/s);
  expect(summarizeDiff(diff)).toEqual(["2 config changes on 2 nodes"]);
});

test.each([
  [image("r/kubelet:v1.36.3", "r/kubelet:v1.37.3"), "Kubernetes 1.36.3 → 1.37.3 on 1 node"],
  [image("r/installer:v1.14.7", "other/installer:v1.14.8"), "1 config change on 1 node"],
  [image("r/installer:v1.14.7", "r/installer:v1.14.8-[a](b)"), "1 config change on 1 node"],
  [["new file mode 100644", hunk, "+a: b"], "1 node added"],
  [["deleted file mode 100644", hunk, "-a: b"], "1 node removed"],
])("the summary of %j", (lines, summary) => {
  expect(summarizeDiff(diffOf("c1", ...lines))).toEqual([summary]);
});
