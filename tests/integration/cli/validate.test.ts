import { chmodSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parse, stringify } from "yaml";
import { findTool } from "../../../lib/clients/tools.ts";
import { generateSecrets } from "../../../lib/config/machines/generate.ts";
import { privateValuesOf } from "../../../lib/config/secrets/bundle.ts";
import { git, secretsFile, stackFile } from "../../support/project.ts";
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
  "the rebuild check's verdict %s sets the exit code, also in a pull request",
  async (verdict, hasChart, code, ciCode) => {
    const { root, run } = projectWithoutCni({ hasChart });
    const line = `\n  Rebuild check: ${verdict}.`;
    expect(await run("validate", "--rebuild")).toMatchObject({
      exitCode: code,
      stdout: expect.stringContaining(line),
    });

    git(root, "init", "--quiet");
    git(root, "add", ".", ":!node_modules", ":!.charts");
    git(root, "commit", "--message=Start");
    expect((await run("ci", "check", "out", "--base", "HEAD")).exitCode).toBe(ciCode);
    expect(readFileSync(join(root, "out/validation.txt"), "utf8")).toContain(line);
  },
);

test.each([
  ["fails", true, false],
  ["unchecked", false, null],
])("--json has the rebuild check's verdict %s", async (verdict, hasChart, valid) => {
  const { stdout } = await projectWithoutCni({ hasChart }).run("validate", "--rebuild", "--json");
  expect(JSON.parse(stdout)).toMatchObject({ valid, stacks: [{ valid, rebuild: { verdict } }] });
});

test("only --rebuild asks Image Factory about the schematic", async () => {
  const { run } = cliProject({
    "Pulumi.home.yaml": stackFile({ ...mirrored, apps: [], imageFactoryUrl: "http://127.0.0.1:1" }),
    "schematic.yaml": "overlay: { image: siderolabs/sbc-raspberrypi, name: rpi_4 }",
  });
  expect((await run("validate")).stdout).not.toContain("Image Factory");
  expect((await run("validate", "--rebuild")).stdout).toContain("Cannot check the overlays");
});

test("only --secrets reads the secrets, and a secret that cannot be read is an error", async () => {
  const { run } = cliProject({ "talsecret.yaml": secretsFile });
  expect((await run("validate")).exitCode).toBe(0);
  expect(await run("validate", "--secrets")).toMatchObject({
    exitCode: 1,
    stdout: expect.stringMatching(/invalid.*OP_SERVICE_ACCOUNT_TOKEN/s),
  });
});

test("--secrets prints no secret, also with --rebuild and --json", async () => {
  const bundle = await generateSecrets("v1.14");
  const { root, run } = cliProject({
    "Pulumi.home.yaml": stackFile({ ...mirrored, apps: [] }),
    "talsecret.yaml": stringify(bundle),
  });
  chmodSync(join(root, "talsecret.yaml"), 0o600);
  const { stdout } = await run("validate", "--secrets", "--rebuild", "--json");
  expect(JSON.parse(stdout).stacks).toMatchObject([
    { valid: true, secrets: "readable", rebuild: { verdict: "nodes-only" } },
  ]);
  for (const secret of privateValuesOf(bundle)) expect(stdout).not.toContain(secret);
});

test("--secrets does not call the secrets complete if one in Flux's files is unreadable", async () => {
  const secret = { apiVersion: "v1", kind: "Secret", metadata: { name: "key", namespace: "a" } };
  const { root, run } = cliProject({
    "Pulumi.home.yaml": stackFile(mirrored),
    "talsecret.yaml": stringify(await generateSecrets("v1.14")),
    "apps/kube-system/cilium/release.yaml": undefined,
    "apps/flux.yaml": "manifests: [bootstrap/key.yaml]",
    "bootstrap/key.yaml": stringify({ ...secret, stringData: { key: "op://home/flux/key" } }),
  });
  chmodSync(join(root, "talsecret.yaml"), 0o600);
  const { stdout } = await run("validate", "--secrets");
  expect(stdout).toMatch(/OP_SERVICE_ACCOUNT_TOKEN.*could not all be checked/s);
  expect(stdout).not.toContain("complete");
  const { stacks } = JSON.parse((await run("validate", "--secrets", "--json")).stdout);
  expect(stacks).toMatchObject([{ valid: true, secrets: "partial" }]);
});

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

test("a newer version in a leftover talconfig.yaml gets a warning", async () => {
  const files = { "Pulumi.home.yaml": stackFile(), "talconfig.yaml": "talosVersion: v1.99.0\n" };
  const { stdout } = await cliProject(files).run("validate");
  expect(stdout).toContain("talconfig.yaml: has talosVersion v1.99.0");
});

test("a setting that pulumi config set has prefixed with the project's name gets a warning", async () => {
  const { config } = parse(stackFile());
  const { run } = cliProject({
    "Pulumi.yaml": "{ name: ops, runtime: nodejs }",
    "Pulumi.home.yaml": stringify({
      config: { ...config, "ops:nodeTimeout": 90, "ops:zone": "a", "aws:endpoint": "b" },
    }),
  });
  const { exitCode, stdout } = await run("validate");
  expect(stdout.match(/\S+ is ignored.*/g)).toEqual([
    "ops:nodeTimeout is ignored. Write phoebe:nodeTimeout instead.",
  ]);
  expect(exitCode).toBe(0);
});
