import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { findTool } from "../../../lib/clients/tools.ts";
import { git, stackFile } from "../../project.ts";
import { cliProject } from "../../unit/cli/phoebe.ts";
import { manifest, mirrored, packChart, workload } from "../../unit/releases/rebuild/fixtures.ts";

/** A project whose only release is not a CNI. */
function projectWithoutCni({ hasChart }: { hasChart: boolean }) {
  const files = {
    "Pulumi.home.yaml": stackFile(mirrored),
    "apps/kube-system/cilium/release.yaml": undefined,
    "apps/web/site/release.yaml":
      "{ chart: site, version: 1.0.0, repository: https://helm.example, lifecycle: bootstrap }",
  };
  const cli = cliProject(files, { helm: `exec ${findTool("helm")} "$@"` });
  if (hasChart)
    packChart(cli.root, "site", "1.0.0", { templates: manifest(workload("Deployment", "site")) });
  return cli;
}

test.each([
  ["fails", true, 1, 1],
  ["unchecked", false, 3, 0],
])(
  "the verdict %s sets the exit code, also in a pull request",
  async (verdict, hasChart, code, ciCode) => {
    const { root, run } = projectWithoutCni({ hasChart });
    const line = `Pulumi.home.yaml: Rebuild check: ${verdict}.`;
    expect(await run("check-rebuild")).toMatchObject({
      exitCode: code,
      stdout: expect.stringContaining(line),
    });

    git(root, "init", "--quiet");
    git(root, "add", ".");
    git(root, "commit", "--message=Start");
    expect((await run("ci", "check", "out", "--base", "HEAD")).exitCode).toBe(ciCode);
    expect(readFileSync(join(root, "out/rebuild.txt"), "utf8")).toContain(line);
  },
);

test("validate warns of releases without a CNI, and needs no chart for that", async () => {
  const { exitCode, stdout } = await projectWithoutCni({ hasChart: false }).run("validate");
  expect(stdout).toContain("Warning: CNI: none is declared");
  expect(exitCode).toBe(0);
});

test("validate indents every line of a release's todo under its stack", async () => {
  const { run } = cliProject({ "apps/web/site/release.yaml": 'todo: "Cannot read:\\nsite.yaml"' });
  expect((await run("validate")).stdout).toContain("Cannot read:\n    site.yaml");
});

test("validate says in one line that a stack manages only the nodes", async () => {
  const { run } = cliProject({ "Pulumi.home.yaml": stackFile({ ...mirrored, apps: [] }) });
  expect((await run("validate")).stdout.split("\n")).toEqual([
    "Pulumi.home.yaml: valid (1 node, 0 releases)",
    "  This stack manages only the nodes. After a rebuild, install the CNI and your apps yourself.",
  ]);
});
