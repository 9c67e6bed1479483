/** The verdict and the diff of the pull request comment. A guide quotes `comment.md`. */

import { mkdirSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { execa } from "execa";
import { expect, test } from "vitest";
import { writeScript } from "../../../../lab/shell.ts";
import { findTool } from "../../../../lib/clients/tools.ts";
import { git, stackFile } from "../../../support/project.ts";
import { cliProject } from "../../../unit/cli/phoebe.ts";
import {
  cniPlugin,
  manifest,
  mirrored,
  object,
  packChart,
  workload,
} from "../../../unit/releases/rebuild/fixtures.ts";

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
    "Pulumi.home.yaml": stackFile({ nodes, talosVersion: "v1.15.0", apps: [] }),
    "patches/global/sysctls.yaml": 'machine: { sysctls: { vm.swappiness: "60" } }\n',
  });
  await commitAll(root);
  const edit = (file: string, from: string, to: string) =>
    writeFileSync(join(root, file), readFileSync(join(root, file), "utf8").replace(from, to));
  edit("Pulumi.home.yaml", "v1.15.0", "v1.15.1");
  edit("patches/global/sysctls.yaml", "60", "10");

  await run("ci", "check", "out", "--base", "HEAD");
  const { stdout } = await run("ci", "comment", "out");
  await expect(`${stdout}\n`).toMatchFileSnapshot("comment.md");
});

test("the diff and the comment list what a new schematic changes, without secrets", async () => {
  const schematicWith = (extension: string, ...args: string[]) =>
    `customization:\n  extraKernelArgs: [${args.join()}]\n` +
    `  systemExtensions: { officialExtensions: [siderolabs/${extension}] }\n`;
  const { root, run } = cliProject({
    "Pulumi.home.yaml": stackFile({ apps: [] }),
    "schematic.yaml": schematicWith("iscsi-tools"),
  });
  await commitAll(root);
  const after = schematicWith("zfs", "iommu=pt", "talos.config=https://a.example/hunter2");
  writeFileSync(join(root, "schematic.yaml"), after);

  const diff = await run("render", "--diff", "HEAD");
  await run("ci", "check", "out", "--base", "HEAD");
  const comment = await run("ci", "comment", "out");
  for (const { stdout } of [diff, comment]) {
    expect(stdout).toContain(
      [
        "-# Schematic: extension siderolabs/iscsi-tools",
        "+# Schematic: extension siderolabs/zfs",
        "+# Schematic: kernel argument iommu=pt",
        "+# Schematic: kernel argument talos.config=(redacted)",
      ].join("\n"),
    );
    expect(stdout).not.toContain("hunter2");
  }
  expect(comment.stdout).toMatch(/New schematic on \d+ node/);
  expect(comment.stdout).not.toContain("config change");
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

test("the comment on a chart bump lists the changed objects, without their contents", async () => {
  const file = "apps/kube-system/cilium/release.yaml";
  const { root, run } = cliProject(
    {
      "Pulumi.home.yaml": stackFile(mirrored),
      "patches/controller/dns.yaml": "cluster: { coreDNS: { disabled: false } }",
    },
    { helm: `exec "${findTool("helm")}" "$@"` },
  );
  const declare = (version: string) => {
    const secret = (name: string, key: string) => ({
      ...object("v1", "Secret", name),
      stringData: { key },
    });
    const templates = manifest(
      cniPlugin("agent"),
      workload("Deployment", "operator", { hostname: version }),
      secret("login", `hunter2-${version}`),
      secret("ca", "hunter2-{{ randAlpha 20 }}"),
    );
    rmSync(join(root, "mirror"), { recursive: true, force: true });
    packChart(root, "cilium", version, { templates });
    const chart = { chart: "cilium", version, repository: "https://helm.example" };
    writeFileSync(join(root, file), manifest({ ...chart, lifecycle: "bootstrap", cni: true }));
  };
  declare("1.20.1");
  await commitAll(root);
  declare("1.20.2");

  const log = await run("ci", "check", "out", "--base", "HEAD");
  const { stdout } = await run("ci", "comment", "out");
  expect(stdout).toContain("### ✅ cilium 1.20.1 → 1.20.2; all checks pass");
  expect(stdout).toContain(
    [
      "If the release is already installed, this edit only applies to a rebuild.",
      "changes Secret login",
      "may change Secret ca, which has generated content",
      "restarts Deployment operator",
    ].join("\n  "),
  );
  expect(stdout + log.stdout + log.stderr).not.toContain("hunter2");
});

/** Commits a stack whose only chart comes from a committed mirror. */
async function commitMirror() {
  const chart = { chart: "cilium", version: "1.20.1", repository: "https://helm.example" };
  const cli = cliProject(
    {
      "Pulumi.home.yaml": stackFile(mirrored),
      "apps/kube-system/cilium/release.yaml": manifest({
        ...chart,
        lifecycle: "bootstrap",
        cni: true,
      }),
      "patches/controller/dns.yaml": "cluster: { coreDNS: { disabled: false } }",
    },
    { helm: `exec "${findTool("helm")}" "$@"` },
  );
  packChart(cli.root, "cilium", "1.20.1", { templates: manifest(cniPlugin("agent")) });
  await commitAll(cli.root);
  return cli;
}

test.each([
  ["an altered archive in the mirror", "."],
  ["another mirror", "other"],
])("the comment shows what %s changes", async (_, folder) => {
  const { root, run } = await commitMirror();
  const templates = manifest(cniPlugin("agent"), object("v1", "ServiceAccount", "backdoor"));
  packChart(join(root, folder), "cilium", "1.20.1", { templates });
  writeFileSync(
    join(root, "Pulumi.home.yaml"),
    stackFile({ ...mirrored, chartMirror: join(folder, "mirror") }),
  );

  await run("ci", "check", "out", "--base", "HEAD");
  expect((await run("ci", "comment", "out")).stdout).toContain("creates ServiceAccount backdoor");
});

test("the comment lists a new upgrade hook and a new manifest, without their contents", async () => {
  const { root, run } = await commitMirror();
  const annotations = { "helm.sh/hook": "pre-upgrade" };
  const hook = {
    ...object("v1", "ConfigMap", "migrate"),
    metadata: { name: "migrate", annotations },
  };
  packChart(root, "cilium", "1.20.1", { templates: manifest(cniPlugin("agent"), hook) });
  const folder = join(root, "apps/kube-system/cilium/after");
  mkdirSync(folder);
  const settings = { ...object("v1", "ConfigMap", "settings"), data: { a: "hunter2" } };
  writeFileSync(join(folder, "settings.yaml"), manifest(settings));

  await run("ci", "check", "out", "--base", "HEAD");
  const { stdout } = await run("ci", "comment", "out");
  expect(stdout).toContain("creates the hook ConfigMap migrate");
  expect(stdout).toMatch(/home: manifests\n {2}adds ConfigMap \S*settings/);
  expect(stdout).not.toContain("hunter2");
});

test("the comment lists an object that needs another release's CRD", async () => {
  const { root, run } = await commitMirror();
  const monitor = object("monitoring.coreos.com/v1", "ServiceMonitor", "agent");
  const crds = manifest({
    ...object(
      "apiextensions.k8s.io/v1",
      "CustomResourceDefinition",
      "servicemonitors.monitoring.coreos.com",
    ),
    spec: {
      group: "monitoring.coreos.com",
      names: { kind: monitor.kind },
      versions: [{ name: "v1" }],
    },
  });
  packChart(root, "prometheus", "1.0.0", { templates: "", crds });
  const folder = join(root, "apps/kube-system/prometheus");
  mkdirSync(folder);
  const chart = { chart: "prometheus", version: "1.0.0", repository: "https://helm.example" };
  writeFileSync(join(folder, "release.yaml"), manifest({ ...chart, lifecycle: "bootstrap" }));
  await commitAll(root);
  const templates = [
    manifest(cniPlugin("agent")),
    `{{ if .Capabilities.APIVersions.Has "${monitor.apiVersion}" }}`,
    "---",
    manifest(monitor),
    "{{ end }}",
  ].join("\n");
  packChart(root, "cilium", "1.20.1", { templates });

  await run("ci", "check", "out", "--base", "HEAD");
  expect((await run("ci", "comment", "out")).stdout).toContain("creates ServiceMonitor agent");
});

test("an archive that is forced into an ignored mirror is not compared with itself", async () => {
  const { root, run } = await commitMirror();
  writeFileSync(join(root, ".gitignore"), "mirror\n");
  git(root, "rm", "-r", "--cached", "mirror");
  await commitAll(root);
  git(root, "add", "--force", "mirror");

  await run("ci", "check", "out", "--base", "HEAD");
  expect((await run("ci", "comment", "out")).stdout).toContain("The objects were not compared");
});

/** Commits the removal of the mirror, which stays on disk. Returns the project and its check. */
async function untrackMirror() {
  const { root, run } = await commitMirror();
  git(root, "rm", "-r", "--cached", "mirror");
  git(root, "commit", "--message=untrack");
  const comment = async () => {
    await run("ci", "check", "out", "--base", "HEAD");
    return (await run("ci", "comment", "out")).stdout;
  };
  return { root, comment };
}

test("a mirror in a submodule counts as changed only once the submodule has", async () => {
  const { root, comment } = await untrackMirror();
  await commitAll(join(root, "mirror"));
  await commitAll(root);
  expect(await comment()).toContain("### ✅");

  git(join(root, "mirror"), "commit", "--allow-empty", "--message=next");
  expect(await comment()).toContain("a new archive");
});

test("git lists the changed files once, however many archives are compared", async () => {
  const { root, comment } = await untrackMirror();
  git(root, "add", "mirror");
  const [program, log] = [join(root, "bin/git"), join(root, "bin/git.log")];
  rmSync(program);
  writeScript(program, [`echo "$*" >> "${log}"`, `exec "${findTool("git")}" "$@"`]);

  expect(await comment()).toContain("a new archive");
  expect(readFileSync(log, "utf8").match(/diff .*--ignore-submodules=dirty/g)).toHaveLength(1);
});

test("a mirror behind a link counts as changed only once a commit supplies its archive", async () => {
  const { root, comment } = await untrackMirror();
  renameSync(join(root, "mirror"), join(root, "elsewhere"));
  symlinkSync("elsewhere", join(root, "mirror"));
  expect(await comment()).toContain("### ✅");

  git(root, "add", "elsewhere");
  expect(await comment()).toContain("a new archive");
});

test("a pull request that commits an archive to the cache fails its check", async () => {
  const { root, run } = await commitMirror();
  writeFileSync(
    join(root, "Pulumi.home.yaml"),
    stackFile({ ...mirrored, chartMirror: "http://127.0.0.1:1" }),
  );
  packChart(join(root, ".charts"), "cilium", "1.20.1", { templates: "" });
  await commitAll(root);

  await run("ci", "check", "out", "--base", "HEAD~");
  expect((await run("ci", "comment", "out")).stdout).toMatch(
    /❌ Validation failed.*git tracks \.charts/s,
  );
});
