/**
 * Tests the rehearsal, which tries uncommitted changes on a lab. A second lab acts as the
 * user's real cluster. Its stack has no CNI.
 */
import {
  existsSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { execa } from "execa";
import { expect, test, vi } from "vitest";
import { stringify } from "yaml";
import { readStackFile } from "../../lib/config/settings.ts";
import { serveChart } from "../chart-repository.ts";
import { nextTalos, publishNextTalosctl } from "../talosctl-release.ts";
import { Lab, nodes, root, step } from "./lab.ts";
import { commit, copyRepository, git } from "./repository.ts";
import { longhornCrds, longhornObject } from "./storage.ts";

const stackFile = "Pulumi.home.yaml";
const releaseFile = "stacks/home/apps/web/hello/release.yaml";

/** The user's repository. */
class Project {
  readonly root: string;
  /** Further environment variables of its commands. */
  variables: Record<string, string> = {};

  constructor(root: string) {
    this.root = root;
  }

  write(file: string, content: object): void {
    mkdirSync(dirname(join(this.root, file)), { recursive: true });
    writeFileSync(join(this.root, file), stringify(content));
  }

  edit(file: string, from: string | RegExp, to: string): void {
    const path = join(this.root, file);
    writeFileSync(path, readFileSync(path, "utf8").replace(from, to));
  }

  patch(group: string, kind: string, fields: object): void {
    this.write(`stacks/home/patches/${group}/${kind}.yaml`, {
      apiVersion: "v1alpha1",
      kind,
      ...fields,
    });
  }

  rehearse(...args: string[]) {
    const env = { PULUMI_CONFIG_PASSPHRASE: "the passphrase of the real stack", ...this.variables };
    const options = { cwd: root, env, reject: false, all: true } as const;
    return execa(
      "node",
      ["lab/main.ts", "rehearse", this.root, ...args, "--stack", "home"],
      options,
    );
  }

  /** Starts a rehearsal, and sends it a signal once its machines are running. */
  async interruptRehearsal(signal: NodeJS.Signals) {
    const run = this.rehearse("--no-data");
    const socket = join(this.root, ".lab/rehearsal/control.sock");
    await expect.poll(() => existsSync(socket), { timeout: 60_000 }).toBe(true);
    run.kill(signal);
    return run;
  }

  async expectNoLeftovers(): Promise<void> {
    expect(readdirSync(join(this.root, ".lab"))).not.toContain("rehearsal");
    expect(globSync(["backups/*", ".phoebe/logs/*.log"], { cwd: this.root })).toEqual([]);
    expect((await git(this.root, "worktree", "list")).split("\n")).toHaveLength(1);
  }
}

async function declareStack(project: Project, lab: Lab): Promise<void> {
  await lab.run("phoebe", "init", "127.157.0.11", "127.157.0.21", "--stack", "home");
  project.edit(stackFile, /talosVersion: .*/, "talosVersion: v1.14.0");
  project.edit(stackFile, /kubernetesVersion: .*/, "kubernetesVersion: v1.36.3");
  project.edit(stackFile, /endpoint: .*/, "endpoint: https://api.home.invalid:6443");
  // As in an imported stack whose nodes get their names from DHCP.
  project.patch("worker", "HostnameConfig", { auto: "stable", hostname: { $patch: "delete" } });
  project.patch("controller", "KubeProxyConfig", { enabled: true });
  project.patch("controller", "KubeAPIServerConfig", {
    extraArgs: { "runtime-config": "storage.k8s.io/v1beta1=true", "bind-address": "::" },
  });

  // The user's index.ts may create real VMs. A rehearsal must not run it, or need its credentials.
  project.edit(stackFile, "config:\n", "config:\n  proxmox:password: { secure: v1:a:b }\n");
  writeFileSync(join(project.root, "index.ts"), 'throw new Error("a real machine");\n');

  rmSync(join(project.root, "stacks/home/apps"), { recursive: true });
  project.edit(stackFile, "config:\n", "config:\n  phoebe:allow: [check/rebuild-cni]\n");
  const { url: repository } = await serveChart("hello", ["1.0.0", "1.1.0"]);
  project.write(releaseFile, {
    chart: "hello",
    version: "1.0.0",
    repository,
    lifecycle: "managed",
  });
  await commit(project.root);
}

/** Adds an object of an API version that Kubernetes 1.37 removes, and a degraded volume. */
async function addData(lab: Lab): Promise<void> {
  await lab.applyCrds(...longhornCrds);
  await lab.apply({
    apiVersion: "storage.k8s.io/v1beta1",
    kind: "VolumeAttributesClass",
    metadata: { name: "fast" },
    driverName: "example.org",
    parameters: { speed: "fast" },
  });
  await lab.apply(longhornObject("Volume", "media", { status: { robustness: "degraded" } }));
}

async function rehearseUpgrade(project: Project, lab: Lab): Promise<void> {
  project.edit(stackFile, "v1.14.0", "v1.14.1");
  project.edit(stackFile, "v1.36.3", "v1.37.3");
  project.edit(releaseFile, "1.0.0", "1.1.0");
  project.patch("global", "TimeSyncConfig", { ntp: { servers: ["time.example"] } });
  const before = await lab.machines();

  // The "real" cluster is on this computer too, at the addresses that the rehearsal would use.
  const declared = JSON.stringify(readStackFile(project.root, stackFile).nodes);
  const moved = declared.replaceAll("127.157.", "127.158.");
  const { exitCode, all } = await project.rehearse("--set", `nodes=${moved}`);

  expect(exitCode, all).toBe(0);
  expect(all).toContain(
    "Rehearsed: 2 nodes went from Talos v1.14.0 to v1.14.1, 2 nodes were reconfigured, " +
      "Kubernetes went from v1.36.3 to v1.37.3, ",
  );
  expect(all).toMatch(/^Rehearsed: .*hello changed/m);
  expect(all).toMatch(/Real:.*snapshot: \d{3} objects.*hello 1\.0\.0 and 1\.1\.0\nSimulated:/s);
  expect(all).toMatch(/Kubernetes 1\.37 removes VolumeAttributesClass of \S+v1beta1\..*\(fast\)/s);
  expect(all).toContain("Longhorn: media is degraded");
  expect(await lab.machines()).toEqual(before);
  await project.expectNoLeftovers();
}

async function rehearseNewerTalos(project: Project): Promise<void> {
  project.variables = await publishNextTalosctl();
  project.edit(stackFile, /talosVersion: .*/, `talosVersion: ${nextTalos}`);
  // That talosctl is really the pinned one, whose upgrade-k8s refuses a Talos that it does not know.
  project.edit(stackFile, "v1.37.3", "v1.36.3");
  const { exitCode, all } = await project.rehearse("--no-data");
  project.variables = {};

  expect(exitCode, all).toBe(0);
  expect(all).toContain(`- Talos ${nextTalos}: it behaves like`);
  expect(all).toContain(`Rehearsed: 2 nodes went from Talos v1.14.0 to ${nextTalos}`);
}

async function rehearseFailure(project: Project): Promise<void> {
  project.edit(stackFile, /talosVersion: .*/, "talosVersion: v1.14.99");
  const { exitCode, all } = await project.rehearse("--no-data");

  expect(exitCode, all).toBe(1);
  expect(all).toContain("the CNI: the stack installs none");
  expect(all.split("\n").slice(-2), all).toEqual([
    "Logs: .lab/rehearsal-logs",
    expect.stringMatching(/^The rehearsal failed after \d+ s\.$/),
  ]);
  expect(all).toMatch(/^Summary: .*home-.*manifest\s+unknown/ms);
  const log = readFileSync(join(project.root, ".lab/rehearsal-logs/pulumi-up.log"), "utf8");
  expect(log).toMatch(/manifest\s+unknown/);
  await project.expectNoLeftovers();
}

test("rehearses an upgrade, reports a failure and leaves no data behind", async () => {
  const project = new Project(await copyRepository());
  const machines = {
    endpoint: "https://10.157.0.11:6443",
    // The lab's DHCP offers these names, which must be those that `init` chooses.
    nodes: nodes("home", "10.157.0", { controlPlane: 1, workers: 1 }).map((node, index) => ({
      ...node,
      hostname: `home-${index + 1}`,
    })),
  };
  const lab = await Lab.start("rehearse", machines, { project: project.root });

  await step("brings up a stack with a DNS endpoint, kube-proxy and no CNI", async () => {
    await declareStack(project, lab);
    await lab.selectStack("home");
    await lab.configure({ secrets: "stacks/home/talsecret.yaml" });
    await lab.command("up");
    expect(Object.values(await lab.nodeStatuses())).toEqual(["Ready", "Ready"]);
    await lab.kubectl("get", "daemonset", "kube-proxy", "--namespace=kube-system");
    await addData(lab);
  });
  await step("rehearses an upgrade on a new snapshot", () => rehearseUpgrade(project, lab));
  await lab.stop();
  await step("downloads talosctl for a minor upgrade", () => rehearseNewerTalos(project));
  await step("reports a Talos version that does not exist", () => rehearseFailure(project));

  await step("cleans up when it is interrupted", async () => {
    expect((await project.interruptRehearsal("SIGTERM")).all).toMatch(/it was interrupted$/);
    await project.expectNoLeftovers();
  });
  await step("cleans up after it is killed", async () => {
    await project.interruptRehearsal("SIGKILL");
    await vi.waitFor(() => project.expectNoLeftovers(), { timeout: 60_000, interval: 500 });
  });
});
