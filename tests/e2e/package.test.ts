/** phoebe as users get it: a tarball, installed in a subfolder of a Flux repository. */
import {
  cpSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { type ExecaError, execa } from "execa";
import { expect, onTestFinished, test } from "vitest";
import { stringify } from "yaml";
import { machinesOf } from "../../lab/control.ts";
import { toolCache } from "../../lab/tools.ts";
import lockFile from "../../package-lock.json" with { type: "json" };
import { programExample, unitTestExample } from "../unit/docs/program-examples.ts";
import { workload } from "./fixtures.ts";
import { Lab, nodes, root, step, variablesOfLabShell, virtualIpPatch } from "./lab.ts";
import { commit, git } from "./repository.ts";

const helmRelease = "kubernetes/apps/kube-system/cilium/app/helmrelease.yaml";
const fluxManifests = {
  "kubernetes/apps/kube-system/namespace.yaml": `apiVersion: v1
kind: Namespace
metadata: { name: kube-system }
`,
  "kubernetes/flux/repositories/cilium.yaml": `apiVersion: source.toolkit.fluxcd.io/v1
kind: HelmRepository
metadata: { name: cilium, namespace: flux-system }
spec: { url: "https://helm.cilium.io" }
`,
  [helmRelease]: `apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: cilium, namespace: kube-system }
spec:
  chart:
    spec:
      chart: cilium
      version: 1.20.71
      sourceRef: { kind: HelmRepository, name: cilium, namespace: flux-system }
  values:
    kubeProxyReplacement: true
    k8sServiceHost: 127.0.0.1
    k8sServicePort: 7445
    cluster: { name: only-in-helmrelease }
`,
};

/** Providers that a user might create instead, and a resource that needs a node's image. */
const programAdditions = `
new k8s.Provider("plain", { kubeconfig });
new k8s.Provider("identified", { kubeconfig, clusterIdentifier: cluster.clusterId });
export const isoUrl = stack.nodes[0]?.isoUrl;
`;

function edit(path: string, from: string | RegExp, to: string): void {
  const text = readFileSync(path, "utf8");
  expect(text).toMatch(from);
  writeFileSync(path, text.replace(from, to));
}

/** A user's shell in a project's folder. */
class Shell {
  readonly cwd: string;
  env: Record<string, string> = { LAB_TOOLS: toolCache, LAB_OWNER: String(process.pid) };

  constructor(cwd: string) {
    this.cwd = cwd;
  }

  async run(program: string, ...args: string[]): Promise<string> {
    return (await execa(program, args, { cwd: this.cwd, env: this.env, stdin: "ignore" })).stdout;
  }

  phoebe(...args: string[]): Promise<string> {
    return this.run(join(this.cwd, "node_modules/.bin/phoebe"), ...args);
  }

  /** Runs one of the lab's commands for this folder's project. */
  lab(...args: string[]): Promise<string> {
    return this.run("node", join(root, "lab/main.ts"), ...args);
  }

  npm(...args: string[]): Promise<string> {
    return this.run("npm", ...args, "--prefer-offline", "--ignore-scripts", "--no-audit");
  }

  /**
   * Returns a shell in `cwd` with the environment of this project's lab. In it, Pulumi runs the
   * `index.ts` in `cwd` instead of the lab's built-in program.
   */
  async inLab(cwd = this.cwd): Promise<Shell> {
    const shell = new Shell(cwd);
    Object.assign(shell.env, await variablesOfLabShell(this.cwd));
    shell.env.PULUMI_LANGUAGE_NODEJS_RUN_PATH = "";
    return shell;
  }

  async expectUnchanged(): Promise<void> {
    const preview = await this.run("pulumi", "preview", "--diff", "--expect-no-changes");
    expect(preview).toMatch(/\d+ unchanged/);
  }
}

/** Returns the path of a project's only tarball. */
function tarballIn(project: string): string {
  const tarballs = globSync(join(project, "*.tgz"));
  expect(tarballs).toHaveLength(1);
  return tarballs[0] as string;
}

/** Pins Pulumi's packages to the versions that this repository tests. */
const projectManifest = JSON.stringify({
  dependencies: Object.fromEntries(
    (["@pulumi/pulumi", "@pulumi/kubernetes", "@pulumi/command"] as const).map((name) => [
      name,
      lockFile.packages[`node_modules/${name}`].version,
    ]),
  ),
});

/** Replaces a tarball by the same package under another version number, and returns its path. */
async function repack(tarball: string, version: string): Promise<string> {
  const cwd = dirname(tarball);
  const name = `phoebe-${version}-00000000.tgz`;
  await execa("tar", ["-xzf", tarball], { cwd });
  for (const file of globSync("package/{package.json,dist/lib/bundle/program-*.js}", { cwd }))
    edit(join(cwd, file), `"${lockFile.version}"`, `"${version}"`);
  await execa("tar", ["-czf", name, "package"], { cwd });
  for (const path of [tarball, join(cwd, "package")]) rmSync(path, { recursive: true });
  return join(cwd, name);
}

async function createRepository(repository: string): Promise<Shell> {
  const files = {
    ...fluxManifests,
    ".gitignore": "*.tgz\n",
    "talos/package.json": projectManifest,
  };
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(repository, path)), { recursive: true });
    writeFileSync(join(repository, path), text);
  }
  await git(repository, "init", "--quiet");
  await commit(repository);
  return new Shell(join(repository, "talos"));
}

/**
 * Merges three changes, and runs the workflows' commands for each. Needs a cluster of one node
 * with Talos v1.14.1, and leaves it with v1.14.2.
 */
async function upgradeOnMerge(lab: Shell, folder: string): Promise<void> {
  const stackFile = join(lab.cwd, "Pulumi.home.yaml");
  const [previewed, results] = [join(folder, "previewed"), join(folder, "merged")];
  const snapshots = join(folder, "snapshots");
  mkdirSync(snapshots);
  const expectRunning = async (talosVersion: string) =>
    expect(await machinesOf(join(lab.cwd, ".lab"))).toMatchObject([{ talosVersion }]);

  const job = new Shell(lab.cwd);
  job.env = { ...lab.env, PHOEBE_PLAN: join(previewed, "plan.json") };
  const propose = (version: string) => edit(stackFile, /(?<=talosVersion: )\S+/, version);
  const preview = () => lab.phoebe("ci", "preview", previewed, "--stack", "home");
  const runJob = async () => {
    const up = job.phoebe("ci", "up", results, "--stack", "home", "--snapshots", snapshots);
    const { exitCode, stdout: log } = await up.then(
      (stdout) => ({ exitCode: 0, stdout }),
      (error: ExecaError) => error,
    );
    return { exitCode, log, report: await job.phoebe("ci", "report", results) };
  };
  const merge = () => commit(dirname(lab.cwd)).then(runJob);

  await step("a merge upgrades Talos, and its snapshot is kept outside the checkout", async () => {
    await lab.run("kubectl", "apply", "--filename", writeDriver(folder));
    await lab.run("kubectl", "rollout", "status", "daemonset/driver", "--timeout=60s");
    propose("v1.14.2");
    expect(await lab.phoebe("render", "--diff", "HEAD")).toMatch(/^-.*v1\.14\.1\n\+.*v1\.14\.2/m);
    await preview();
    const { exitCode, log, report } = await merge();
    expect(exitCode, String(log)).toBe(0);
    expect(report).toMatch(/^### ✅.*1\.14\.1 → \S*1\.14\.2.*kept to the saved plan/s);
    await expectRunning("v1.14.2");
    expect(globSync("*-before-*.db", { cwd: snapshots })).toHaveLength(1);
  });

  await step("a second merge that its plan does not cover changes nothing", async () => {
    propose("v1.14.4");
    expect((await merge()).report).toMatch(/^### ❌.*differs from the plan.*by hand/s);
    await expectRunning("v1.14.2");
  });

  const [name = ""] = (await machinesOf(join(lab.cwd, ".lab"))).map((machine) => machine.name);
  const halt = await step("started by hand, that second merge halts", async () => {
    await lab.lab("fault", name, "driver-fails");
    edit(stackFile, /^config:\n/m, "config:\n  phoebe:nodeTimeout: 20\n");
    job.env = lab.env;
    const { exitCode, report } = await merge();
    expect(report).toMatch(/^### ❌.*halted.*default\/driver.*To go back/s);
    expect(report).not.toContain("PHOEBE_ALLOW");
    expect(exitCode).toBe(1);
    await expectRunning("v1.14.4");
    return report;
  });

  await step("its revert gets out, with the line that the report gives", async () => {
    // The fault lasts until the next boot.
    await lab.lab("fault", name, "clear");
    propose("v1.14.2");
    const [line = ""] = /phoebe:allow: .*/.exec(halt) ?? [];
    edit(stackFile, /phoebe:nodeTimeout: 20/, line);
    await preview();
    job.env = { ...lab.env, PHOEBE_PLAN: join(previewed, "plan.json") };
    const { exitCode, log, report } = await merge();
    expect(exitCode, String(log)).toBe(0);
    expect(report).toMatch(/^### ✅.*1\.14\.4 → \S*1\.14\.2/s);
    await expectRunning("v1.14.2");
  });
}

/** Variables that send every request beyond loopback to a proxy that does not exist. */
const withoutInternet = { HTTPS_PROXY: "http://127.0.0.1:1", NO_PROXY: "127.0.0.0/8" };

/**
 * Imports the lab's cluster into a folder that lacks phoebe, and upgrades the cluster to
 * v1.14.3. The shell has its own Pulumi backend, and gets only programs and charts from the lab.
 */
async function importAndUpgrade(lab: Shell, cwd: string): Promise<void> {
  for (const name of readdirSync(cwd))
    if (!/^(node_modules|package)/.test(name)) rmSync(join(cwd, name), { recursive: true });
  const user = new Shell(cwd);
  await user.npm("uninstall", "phoebe");
  const { PATH = "", PULUMI_HOME = "", TALOSCONFIG = "" } = lab.env;
  user.env = {
    PATH,
    PULUMI_HOME,
    TALOSCONFIG,
    PULUMI_BACKEND_URL: `file://${cwd}`,
    PULUMI_CONFIG_PASSPHRASE: "a passphrase",
    PULUMI_SKIP_UPDATE_CHECK: "true",
  };
  const machines = () => machinesOf(join(lab.cwd, ".lab"));
  const [{ boots } = expect.unreachable()] = await machines();

  await step("an import in another folder installs phoebe there", async () => {
    const phoebe = join(lab.cwd, "node_modules/.bin/phoebe");
    const output = await user.run(phoebe, "import", "127.185.0.11", "--stack", "copy");
    expect(output).toMatch(/1 node, 0 differences.*Next: export PATH=/s);
    expect(readFileSync(join(cwd, "Pulumi.copy.yaml"), "utf8")).toContain("=node_modules/phoebe/");
    Object.assign(user.env, withoutInternet);
    cpSync(join(lab.cwd, ".lab/charts"), join(cwd, "charts"), { recursive: true });
  });

  await step("its first pulumi up upgrades the cluster", async () => {
    const stackFile = join(cwd, "Pulumi.copy.yaml");
    edit(stackFile, /(?<=talosVersion: )\S+/, "v1.14.3");
    edit(
      stackFile,
      /^config:\n/m,
      "config:\n  phoebe:chartMirror: charts\n  phoebe:minReadySeconds: 1\n",
    );
    await user.run("pulumi", "stack", "select", "--create", "copy");
    await user.run("pulumi", "up", "--yes", "--skip-preview");
    expect(await machines()).toMatchObject([{ talosVersion: "v1.14.3", boots: boots + 1 }]);
    await user.expectUnchanged();
  });
}

/** Writes the manifest of a DaemonSet, which the fault `driver-fails` breaks. Returns its path. */
function writeDriver(folder: string): string {
  const path = join(folder, "driver.yaml");
  const driver = workload("DaemonSet", "driver", { tolerations: [{ operator: "Exists" }] });
  writeFileSync(path, stringify(driver));
  return path;
}

test("the package runs a cluster from a subfolder of a Flux repository", async () => {
  const folder = mkdtempSync(join(tmpdir(), "package-"));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const repository = join(folder, "home-ops");
  const shell = await createRepository(repository);
  const stackFile = join(shell.cwd, "Pulumi.home.yaml");
  const setTalosVersion = (version: string) => edit(stackFile, /(?<=talosVersion: )\S+/, version);

  const hardware = await Lab.start("package", {
    endpoint: "https://10.185.0.11:6443",
    nodes: nodes("home", "10.185.0", { controlPlane: 1 }),
  });
  const tarball = await step("the clone's init installs it", async () => {
    await shell.run(
      "node",
      join(root, "cli/phoebe.mjs"),
      "init",
      "127.185.0.11",
      "--stack",
      "home",
    );
    return tarballIn(shell.cwd);
  });

  await step("the package has nothing of the lab, and shares Pulumi's packages", async () => {
    const files = (await shell.run("tar", "-tzf", tarball)).split("\n");
    expect(files.filter((file) => /\/lab\/|\.lab\.|\.go$|\/go\.\w+$/.test(file))).toEqual([]);
    expect(globSync("node_modules/phoebe/node_modules/@pulumi/*", { cwd: shell.cwd })).toEqual([]);
  });

  await step("init writes a small project that repeats nothing from Flux's files", async () => {
    // The package has to find its own templates, so it writes the stack again.
    for (const path of [stackFile, join(shell.cwd, "stacks")]) rmSync(path, { recursive: true });
    await shell.phoebe("init", "127.185.0.11", "--stack", "home");
    await shell.phoebe("integrate", "github");
    await hardware.stop();
    expect(readFileSync(stackFile, "utf8"), "as booted").toContain("talosVersion: v1.14.1");
    await commit(repository);

    const files = (await git(shell.cwd, "ls-files")).split("\n");
    expect(files.filter((file) => !file.startsWith("stacks/home/"))).toEqual([
      ".gitignore",
      "Pulumi.home.yaml",
      "Pulumi.yaml",
      "index.ts",
      "package-lock.json",
      "package.json",
      basename(tarball),
    ]);
    expect(files).not.toContain("stacks/home/talsecret.yaml");
    expect(await git(repository, "ls-files", ".github")).toContain("phoebe-talos.yaml");
    expect(await git(repository, "grep", "-lE", "1\\.20\\.71|only-in-helmrelease")).toBe(
      helmRelease,
    );
  });

  const write = (path: string, text: string) => writeFileSync(join(shell.cwd, path), text);
  const setEndpoint = (host: string) => edit(stackFile, /(?<=endpoint: https:..)[^:]+/, host);
  await step("the guide's program passes its unit test", async () => {
    write("index.ts", programExample + programAdditions);
    write("index.test.ts", unitTestExample);
    expect(await shell.run("node", "--test")).toContain("pass 1");
  });

  await step("the program type-checks against the declarations", () =>
    shell.run("tsc", "--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext", "index.ts"),
  );

  await step("the lab brings the cluster up with the project's program", async () => {
    onTestFinished(async () => void (await shell.lab("stop")));
    mkdirSync(join(shell.cwd, "stacks/home/patches/controller"), { recursive: true });
    for (const [path, text] of Object.entries(virtualIpPatch("127.185.0.8")))
      write(`stacks/home/${path}`, text);
    setEndpoint("127.185.0.8");
    await commit(repository);
    shell.env.LAB_PROGRAM = "index.ts";
    await shell.lab();
    expect(await git(repository, "status", "--porcelain")).toBe("");
  });
  const lab = await shell.inLab();
  const helm = (...args: string[]) => lab.run("helm", "--namespace=kube-system", ...args);
  expect(await helm("list")).toContain("cilium-1.20.71");
  expect(await helm("get", "values", "cilium")).toContain("only-in-helmrelease");

  await upgradeOnMerge(lab, folder);

  await step("a new endpoint replaces only a provider without the cluster's ID", async () => {
    const query = ["--server=https://127.185.0.11:6443", "--output=jsonpath={.metadata.uid}"];
    const uidOfSettings = () => lab.run("kubectl", "get", "configmap", "settings", ...query);
    const uid = await uidOfSettings();
    const issuer = "https://127.185.0.8:6443";
    const accepted = { issuers: [issuer], audiences: [issuer] };
    write(
      "stacks/home/patches/controller/issuer.yaml",
      stringify({ apiVersion: "v1alpha1", kind: "KubeServiceAccountConfig", accepted }),
    );
    setEndpoint("127.185.0.11");
    const output = await lab.run("pulumi", "up", "--yes", "--skip-preview");
    const replaced = [...output.matchAll(/ (\S+) replaced \(/g)].map(([, name]) => name);
    expect(new Set(replaced), output).toEqual(new Set(["plain"]));
    expect(output).toMatch(/ identified updated /);
    expect(await uidOfSettings()).toBe(uid);
  });

  await step("a version bump in the HelmRelease changes nothing", async () => {
    edit(join(repository, helmRelease), "1.20.71", "1.20.72");
    await commit(repository);
    await lab.expectUnchanged();
  });

  await step("a clone at another path changes nothing, nor does a package update", async () => {
    await git(folder, "clone", "--quiet", repository, "clone");
    const clone = await shell.inLab(join(folder, "clone/talos"));
    // The lab's stack file names its secrets and charts relative to the project.
    const filter = (path: string) => !/\/(machines|state|[^/]*\.sock)$/.test(path);
    cpSync(join(shell.cwd, ".lab"), join(clone.cwd, ".lab"), { recursive: true, filter });
    await clone.npm("ci");
    await clone.expectUnchanged();

    const newer = await repack(join(clone.cwd, basename(tarball)), "99.0.0");
    await clone.npm("install", `phoebe@file:${newer}`);
    expect(await clone.phoebe("--version")).toBe("99.0.0");
    await clone.expectUnchanged();

    await execa("npm", ["run", "setup", "--", clone.cwd], { cwd: root });
    expect(tarballIn(clone.cwd)).not.toBe(newer);
    expect(await clone.phoebe("--version")).toBe(lockFile.version);
  });

  await step("a pull request is checked and previewed", async () => {
    const results = join(folder, "results");
    setTalosVersion("v1.14.3");
    await lab.phoebe("ci", "preview", results);
    await lab.phoebe("ci", "check", results, "--base", "HEAD");
    expect(await shell.phoebe("ci", "comment", results)).toMatch(
      />Plan<.*1\.14\.3.*>Machine configs<.*1\.14\.3.*>Preview</s,
    );
  });

  await importAndUpgrade(lab, join(folder, "clone/talos"));
});
