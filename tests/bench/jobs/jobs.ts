/** The jobs, in the order in which they run: each starts from the state that the last has left. */
import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { stringify } from "yaml";
import { asUser } from "../measure.ts";
import { type BenchCluster, kubernetesVersions } from "./cluster.ts";
import type { Script } from "./script.ts";

export interface Job {
  readonly name: string;
  /** Whether the job changes no node, so that it can be repeated, and machine times do not matter. */
  readonly onlyReads?: true;
  /** Edits the files. This is not timed. */
  readonly edit?: (cluster: BenchCluster) => Promise<unknown>;
  readonly phoebe: (cluster: BenchCluster) => Promise<unknown>;
  readonly script: (script: Script) => Promise<void>;
  /** Checks the job's effect, whichever side has done it. This is not timed. */
  readonly check?: (cluster: BenchCluster) => Promise<unknown>;
}

/** Runs a command as its user does. It has to succeed. */
async function run({ lab }: BenchCluster, program: string, ...args: string[]): Promise<string> {
  // The lab's wrapper would otherwise look for edited files.
  const env = { ...asUser, LAB_SYNCED: "1" };
  const { exitCode, stdout, all } = await lab.spawn(program, args, { env });
  expect(exitCode, all).toBe(0);
  return stdout;
}

/** This includes Pulumi's preview, which precedes every update. */
const up = (cluster: BenchCluster) => run(cluster, "pulumi", "up", "--yes", "--non-interactive");

async function expectReady({ lab }: BenchCluster): Promise<void> {
  const expected = (await lab.machines()).map(() => "Ready");
  expect(Object.values(await lab.nodeStatuses())).toEqual(expected);
}

/** Sets a kernel parameter on all nodes, or on one. */
function liveEdit(name: string, parameter: string, hostname?: string): Job {
  return {
    name,
    edit(cluster) {
      const patch = stringify({ machine: { sysctls: { [parameter]: "262144" } } });
      cluster.lab.write(`patches/${hostname ? `nodes/${hostname}` : "global"}/sysctl.yaml`, patch);
      return cluster.configure({});
    },
    phoebe: up,
    script: (script) => script.edit(hostname),
    async check({ lab }) {
      const { address } = await lab.machine("bench-w1");
      expect(await lab.machineConfig(address)).toContain(parameter);
    },
  };
}

function talosUpgrade(name: string, talosVersion: string, maxUnavailableWorkers: number): Job {
  return {
    name,
    edit: (cluster) => cluster.configure({ talosVersion, maxUnavailableWorkers }),
    phoebe: up,
    script: (script) => script.upgradeTalos(),
    async check({ lab }) {
      for (const machine of await lab.machines()) expect(machine.talosVersion).toBe(talosVersion);
    },
  };
}

export const bringUp: Job = {
  name: "Bring-up, from bare machines to Flux",
  phoebe: up,
  script: (script) => script.bringUp(),
  check: expectReady,
};

/** The script still takes one node at a time. */
export const batchedUpgrade = talosUpgrade("Talos upgrade, 4 workers at once", "v1.14.3", 4);

export const jobs: readonly Job[] = [
  bringUp,
  {
    name: "`validate`",
    onlyReads: true,
    async phoebe(cluster) {
      // This command reads the project's stack files, and not the lab's copy.
      const file = join(cluster.project, "Pulumi.bench.yaml");
      cpSync(join(cluster.lab.folder, "Pulumi.lab.yaml"), file);
      await run(cluster, "phoebe", "validate", "--stack", "bench");
      rmSync(file);
    },
    script: (script) => script.validate(),
  },
  {
    name: "Preview",
    onlyReads: true,
    phoebe: (cluster) => run(cluster, "pulumi", "preview", "--non-interactive"),
    script: (script) => script.preview(),
  },
  {
    name: "`status`",
    onlyReads: true,
    phoebe: (cluster) => run(cluster, "phoebe", "status"),
    script: (script) => script.status(),
  },
  {
    name: "`import`",
    onlyReads: true,
    async phoebe(cluster) {
      const { address } = await cluster.lab.machine("bench-c1");
      await run(cluster, "phoebe", "import", address, "--stack", "imported");
      for (const path of ["Pulumi.imported.yaml", "stacks/imported"])
        rmSync(join(cluster.project, path), { recursive: true });
    },
    script: (script) => script.import(),
  },
  liveEdit("Live edit of all nodes", "vm.max_map_count"),
  liveEdit("Live edit of one node", "fs.inotify.max_user_watches", "bench-w1"),
  {
    name: "Chart bump",
    edit(cluster) {
      const bump = (text: string) => text.replace(/^version: .*/m, "version: 1.99.0");
      cluster.edit("apps/kube-system/coredns/release.yaml", bump);
      // The stand-in chart has the same image in every version.
      cluster.edit(
        "apps/kube-system/coredns/values.yaml",
        (text) => `${text}image: { tag: new }\n`,
      );
      return cluster.configure({});
    },
    phoebe: up,
    script: (script) => script.upgradeRelease("coredns"),
    check: async ({ lab }) =>
      expect(await lab.run("helm", "list", "--all-namespaces")).toContain("coredns-1.99.0"),
  },
  talosUpgrade("Talos upgrade", "v1.14.2", 1),
  {
    name: "Kubernetes upgrade, minor version",
    edit: (cluster) => cluster.configure({ kubernetesVersion: kubernetesVersions.to }),
    phoebe: up,
    script: (script) => script.upgradeKubernetes(),
    async check({ lab }) {
      const path = "--output=jsonpath={.items[*].status.nodeInfo.kubeletVersion}";
      const versions = (await lab.kubectl("get", "nodes", path)).split(" ");
      expect(new Set(versions)).toEqual(new Set([kubernetesVersions.to]));
    },
  },
  {
    name: "Adding a worker",
    edit: (cluster) => cluster.declareWorker(),
    phoebe: up,
    script: (script) => script.addLastNode(),
    check: expectReady,
  },
  {
    name: "`backup`",
    onlyReads: true,
    async phoebe(cluster) {
      cluster.snapshot = (await run(cluster, "phoebe", "backup")).trim();
    },
    script: (script) => script.backup(),
  },
  {
    name: "`restore`",
    edit: ({ lab }) => lab.kubectl("create", "configmap", "later"),
    phoebe: (cluster) => run(cluster, "phoebe", "restore", cluster.snapshot, "--replace", "--yes"),
    script: (script) => script.restore(),
    check: async ({ lab }) => expect(await lab.kubectl("get", "configmaps")).not.toContain("later"),
  },
];
