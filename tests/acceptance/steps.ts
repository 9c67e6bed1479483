/** The changes that the acceptance test makes, in order. */
import { writeFileSync } from "node:fs";
import type { Talos } from "../../lib/clients/talos/client.ts";
import { UserError } from "../../lib/util/errors.ts";
import { runTool } from "../support/programs.ts";
import { backUpAndRestore, declareEtcdFlag, restartsEtcd } from "./etcd.ts";
import { type Machine, readDisks } from "./machines.ts";
import type { Options, Settings } from "./options.ts";
import { kubectl, runLogged } from "./programs.ts";
import type { Progress } from "./progress.ts";
import type { Patch } from "./stack.ts";
import { declareVolumes, writeFiles } from "./volume.ts";

/** One change. Its settings and patch stay in effect for later steps. */
export interface Step {
  readonly name: string;
  readonly description: string;
  readonly skipReason?: string;
  readonly settings?: Settings;
  readonly patch?: Patch;
  /** A patch that is tried after `patch`. Its run must fail, and return the nodes to `patch`. */
  readonly badPatch?: Patch;
  /** Runs before `pulumi up`. */
  readonly beforeUp?: (settings: Settings, logFile: string) => unknown;
  /** Further flags for the first `pulumi up`. */
  readonly upFlags?: readonly string[];
  /** Runs after `pulumi up`. It may be retried, so it must be idempotent. */
  readonly afterUp?: (logFile: string) => Promise<void>;
  /** Reboots all machines at once, after `pulumi up`. */
  readonly rebootAll?: (addresses: readonly string[], talos: Talos) => Promise<unknown>;
  /** Whether a node with this Talos must reboot. Otherwise it must not, which is the default. */
  readonly reboots?: (node: Machine, talosVersion: string) => boolean;
  /** The cluster's nodes afterwards. Defaults to the declared ones. */
  readonly expectedNodes?: readonly Machine[];
}

/**
 * Returns all steps, including skipped ones.
 *
 * @throws {UserError} If `--skip` names an unknown step, or the bring-up.
 */
export function defineSteps(progress: Progress, options: Options): Step[] {
  const { folder, machines } = progress;
  const { skip = [], power } = options;
  const optional = [
    volumeStep(progress),
    ...changeSteps(folder, options),
    ...etcdSteps(folder),
    ...removalSteps(machines),
    {
      name: "reboot-all",
      ...(power ? powerCut(power) : cleanReboot),
      reboots: always,
      expectedNodes: skip.includes("remove-node") ? machines : undefined,
    },
  ];
  const names = optional.map(({ name }) => name);
  const unknown = skip.find((name) => !names.includes(name));
  if (unknown) throw new UserError(`--skip ${unknown}: expected one of ${names.join(", ")}.`);

  return [
    { name: "bring-up", description: "create the cluster", afterUp: () => seedCluster(folder) },
    ...optional.map((step) =>
      skip.includes(step.name) ? { ...step, skipReason: "--skip" } : step,
    ),
  ];
}

const always = () => true;

type Outage = Pick<Step, "description" | "rebootAll">;

const cleanReboot: Outage = {
  description: "reboot all machines at once, as after a power cut",
  rebootAll: (addresses, talos) =>
    Promise.all(addresses.map((address) => talos.reboot(address, { kexec: false }))),
};

const powerCut = (script: string): Outage => ({
  description: "cut the power of all machines, and restore it",
  async rebootAll(addresses) {
    for (const state of ["off", "on"])
      await Promise.all(addresses.map((each) => runTool(script, [state, each], { timeout: 600 })));
  },
});

function volumeStep({ folder, machines, dataDisks }: Progress): Step {
  const disks = Object.values(dataDisks);
  const reasons = disks.flatMap((disk) => ("skipReason" in disk ? disk.skipReason : []));
  return {
    name: "volume",
    description: "add a data volume to every node, and write a file on it",
    skipReason: disks.length > 0 ? reasons.join(", ") || undefined : "needs --data-disk <device>",
    beforeUp: () => declareVolumes(folder, dataDisks),
    afterUp: () => writeFiles(folder, machines),
  };
}

function changeSteps(folder: string, { toSchematic, toTalos, toKubernetes }: Options): Step[] {
  return [
    {
      name: "live-change",
      description: "change a kernel parameter without a reboot",
      patch: { swappiness: "11" },
    },
    {
      name: "bad-patch",
      description: "set a kernel parameter that does not exist, which is rolled back",
      badPatch: { swappiness: "13", otherSysctls: { "vm.unknown": "1" } },
      patch: { swappiness: "11" },
    },
    {
      name: "reboot",
      description: "set an environment variable, which reboots every node",
      patch: { swappiness: "12", environment: { ACCEPTANCE: "true" } },
      reboots: always,
    },
    {
      name: "schematic",
      description: "change the schematic",
      settings: { schematic: toSchematic ?? `${folder}/other-schematic.yaml` },
      reboots: always,
    },
    {
      name: "upgrade",
      description: `upgrade to Talos ${toTalos}`,
      skipReason: toTalos ? undefined : "needs --to-talos <version>",
      settings: { talosVersion: toTalos },
      reboots: always,
    },
    {
      name: "kubernetes",
      description: `upgrade to Kubernetes ${toKubernetes}`,
      skipReason: toKubernetes ? undefined : "needs --to-kubernetes <version>",
      settings: { kubernetesVersion: toKubernetes },
    },
  ];
}

function etcdSteps(folder: string): Step[] {
  return [
    {
      name: "etcd-flag",
      description: "set one of etcd's flags, which needs no reboot from Talos 1.15 on",
      beforeUp: ({ talosContract }) => declareEtcdFlag(folder, String(talosContract)),
      reboots: ({ role }, talosVersion) => role === "controlplane" && !restartsEtcd(talosVersion),
    },
    {
      name: "restore",
      description: "take a snapshot, write a ConfigMap, and restore the snapshot",
      beforeUp: (_settings, logFile) => backUpAndRestore(folder, logFile),
      // As the restore advises.
      upFlags: ["--refresh", "--run-program"],
      reboots: always,
    },
  ];
}

function removalSteps(machines: readonly Machine[]): Step[] {
  const last = machines.at(-1) as Machine;
  const settings = { nodes: machines.slice(0, -1) };
  const skipReason = machines.length > 1 ? undefined : "needs a second machine";
  return [
    {
      name: "undeclare",
      description: `remove ${last.hostname} from the stack file, which leaves it running`,
      skipReason,
      settings,
      expectedNodes: machines,
    },
    {
      name: "remove-node",
      description: `run phoebe remove-node ${last.hostname} --reset`,
      skipReason,
      settings,
      afterUp: (logFile) => removeNode(last, logFile),
    },
  ];
}

/** Saves the kubeconfig, and writes a ConfigMap that must survive all later steps. */
async function seedCluster(folder: string): Promise<void> {
  const args = ["stack", "output", "kubeconfig", "--show-secrets", "--stack=acceptance"];
  writeFileSync(`${folder}/kubeconfig`, await runTool("pulumi", args));
  const marker = {
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: "acceptance" },
    data: { folder },
  };
  await runTool("kubectl", ["apply", "--filename=/dev/stdin"], {
    inputs: [JSON.stringify(marker)],
  });
}

async function removeNode({ hostname, address }: Machine, logFile: string): Promise<void> {
  // An interrupted run may already have removed it.
  if (await kubectl("get", "node", hostname, "--ignore-not-found", "--output=name")) {
    const args = ["cli/main.ts", "remove-node", hostname, "--reset", "--yes"];
    await runLogged(logFile, process.execPath, args);
  }
  await readDisks(address); // Succeeds only in maintenance mode.
}
