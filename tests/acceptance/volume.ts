/** The data volume, and the file on it that has to survive all later steps. */
import { mkdirSync, writeFileSync } from "node:fs";
import { stringify } from "yaml";
import type { Disk, DiskContent } from "../../lib/clients/talos/api.ts";
import { TalosMethods } from "../../lib/clients/talos/methods.ts";
import { readDiskContents } from "../../lib/clients/talos/specs.ts";
import { placeVolumes } from "../../lib/machine-config/volume-placement.ts";
import { retryIfAny } from "../../lib/rollout/model/wait.ts";
import { UserError } from "../../lib/util/errors.ts";
import { runTool } from "../support/programs.ts";
import type { Machine } from "./machines.ts";
import { kubectl, retry, signal, talosctl } from "./programs.ts";

const name = "acceptance";
const volumeId = `u-${name}`;
const mountPoint = `/var/mnt/${name}`;
const file = `${mountPoint}/file`;

/** The image of phoebe's probes, so that a registry mirror needs no other. */
const image = "registry.k8s.io/e2e-test-images/busybox:1.37.0-1";

/** The disk that gets a machine's volume, or the reason why the machine cannot have one. */
export type DataDisk =
  { readonly device: string; readonly selector: string } | { readonly skipReason: string };

/** What a machine in maintenance mode reports about its disks. */
export interface Storage {
  readonly disks: readonly Disk[];
  readonly contents: readonly DiskContent[];
}

/** Chooses each machine's data disk among the named devices, by hostname. Empty if none is named. */
export async function discoverDataDisks(
  machines: readonly Machine[],
  devices: readonly string[],
  timeoutSeconds: number,
): Promise<Record<string, DataDisk>> {
  if (devices.length === 0) return {};
  const discover = async (machine: Machine) => {
    const storage = await retry(`the disks of ${machine.address}`, timeoutSeconds, () =>
      readStorage(machine.address),
    );
    return [machine.hostname, await chooseDataDisk(machine, storage, devices)] as const;
  };
  return Object.fromEntries(await Promise.all(machines.map(discover)));
}

/** Reads the disks of a machine in maintenance mode. */
export async function readStorage(address: string): Promise<Storage> {
  const api = new TalosMethods(undefined, signal);
  const [disks, volumes, devices] = await Promise.all([
    api.get(address, "disks"),
    api.get(address, "discoveredvolumes"),
    api.get(address, "blockdevices"),
  ]);
  return { disks: disks.map(({ spec }) => spec), contents: readDiskContents(volumes, devices) };
}

/**
 * Chooses the first of the named devices that a machine has, apart from its install disk. The volume
 * takes free space on that disk, or the partition of an earlier run. It overwrites no partition.
 */
export async function chooseDataDisk(
  { hostname, installDisk }: Machine,
  { disks, contents }: Storage,
  devices: readonly string[],
): Promise<DataDisk> {
  const candidates = disks.filter(({ dev_path }) => dev_path !== installDisk);
  const [disk] = devices.flatMap((path) => candidates.filter(({ dev_path }) => dev_path === path));
  if (!disk)
    return { skipReason: `${hostname} has no ${devices.join(" or ")} besides its install disk` };

  // Talos finds a partition by its label on any disk, whatever the selector says.
  const device = disk.dev_path;
  const remaining = contents.filter(({ parent }) => parent !== installDisk);
  const stray = remaining.find(({ label, parent }) => label === volumeId && parent !== device);
  if (stray) return { skipReason: `${hostname} has an earlier run's volume on ${stray.device}` };

  const selector = selectorFor(disk, candidates);
  if (!selector)
    return { skipReason: `${hostname} has another disk that could be mistaken for ${device}` };

  const storage = { disks, contents: remaining, statuses: {} };
  const placements = await placeVolumes(volumePatch(selector), storage, String(installDisk));
  const outcome = placements.find(({ volume }) => volume.id === volumeId)?.outcome;
  const fits =
    outcome?.type === "found" ||
    (outcome?.type === "new" && outcome.targets.every(({ overwrites }) => !overwrites.length));
  return fits ? { device, selector } : { skipReason: `${hostname} has no room on ${device}` };
}

/**
 * Selects a disk by its identity, or else by its size. Its path would not do, because the
 * installation may rename the disks.
 *
 * @returns Undefined if another disk has the same size, and no identity tells them apart.
 */
function selectorFor(disk: Disk, disks: readonly Disk[]): string | undefined {
  const isUnique = (key: keyof Disk) =>
    disk[key] && disks.every((other) => other === disk || other[key] !== disk[key]);
  const bySize = `disk.size == ${disk.size}u && !system_disk`;
  const identity = (["wwid", "serial"] as const).find(isUnique);
  if (identity) return `disk.${identity} == ${JSON.stringify(disk[identity])} && ${bySize}`;
  return isUnique("size") ? bySize : undefined;
}

const volumePatch = (match: string) =>
  stringify({
    apiVersion: "v1alpha1",
    kind: "UserVolumeConfig",
    name,
    provisioning: { diskSelector: { match }, minSize: "1GiB", maxSize: "1GiB" },
  });

/** Declares the volume in the patches of each machine that has a data disk. */
export function declareVolumes(folder: string, disks: Readonly<Record<string, DataDisk>>): void {
  for (const [hostname, disk] of Object.entries(disks)) {
    if ("skipReason" in disk) continue;
    const patches = `${folder}/patches/nodes/${hostname}`;
    mkdirSync(patches, { recursive: true });
    writeFileSync(`${patches}/acceptance-volume.yaml`, volumePatch(disk.selector));
  }
}

/** The file's only line. It names the run, because the volume may have an earlier run's file. */
const lineFor = (folder: string, { hostname }: Machine) => `${folder} ${hostname}`;

/**
 * Has a pod on each machine write the file. The pods are deleted afterwards, so that nothing can
 * write the file again after a boot.
 *
 * @throws {RetryableError} Until all pods have finished.
 * @throws {UserError} If a pod has failed.
 */
export async function writeFiles(folder: string, machines: readonly Machine[]): Promise<void> {
  retryIfAny((await Promise.all(machines.map(checkMount))).flat());
  const items = machines.map((machine) => writerPod(machine, lineFor(folder, machine)));
  await runTool("kubectl", ["apply", "--filename=/dev/stdin"], {
    inputs: [JSON.stringify({ apiVersion: "v1", kind: "List", items })],
  });

  const pods = ["pods", "--namespace=kube-system", ...items.map(({ metadata }) => metadata.name)];
  const columns = "--output=custom-columns=:.metadata.name,:.status.phase,:..state.*.message";
  const rows = (await kubectl("get", ...pods, columns, "--no-headers")).trim().split("\n");
  const inPhase = (phases: RegExp) => rows.filter((row) => phases.test(row.split(/ +/)[1] ?? ""));
  retryIfAny(inPhase(/Pending|Running|Unknown/));

  await kubectl("delete", ...pods, "--wait=false");
  const failed = inPhase(/Failed/);
  if (failed.length > 0)
    throw new UserError(`A pod could not write ${file}:\n${failed.join("\n")}`);
}

/** The pod is in kube-system, because Talos allows a `hostPath` only there. */
const writerPod = ({ hostname }: Machine, line: string) => ({
  apiVersion: "v1",
  kind: "Pod",
  metadata: { name: `acceptance-writer-${hostname}`, namespace: "kube-system" },
  spec: {
    nodeName: hostname,
    restartPolicy: "Never",
    containers: [
      {
        name: "writer",
        image,
        command: ["sh", "-c", 'echo "$1" > "$2" && sync', "write-file", line, file],
        terminationMessagePolicy: "FallbackToLogsOnError",
        volumeMounts: [{ name, mountPath: mountPoint }],
      },
    ],
    volumes: [{ name, hostPath: { path: mountPoint, type: "Directory" } }],
  },
});

/** Lists what is wrong with a machine's volume or its file. */
export async function checkVolume(folder: string, machine: Machine): Promise<string[]> {
  const problems = await checkMount(machine);
  if (problems.length > 0) return problems;
  const found = (await talosctl(machine.address, "read", file)).trim();
  const expected = lineFor(folder, machine);
  return found === expected
    ? []
    : [`${machine.hostname} ${file}: expected "${expected}", found "${found}"`];
}

/**
 * Checks that the kernel has mounted the volume's partition. Without that mount, the same path is a
 * directory on EPHEMERAL, in which a file can be written and read just as well.
 */
async function checkMount({ hostname, address }: Machine): Promise<string[]> {
  const status = await talosctl(address, "get", "volumestatus", volumeId, "--output=json");
  const { phase, location, errorMessage = "" } = JSON.parse(status).spec;
  const mounts = (await talosctl(address, "read", "/proc/mounts")).split("\n");
  if (mounts.some((line) => line.startsWith(`${location} ${mountPoint} `))) return [];
  return [
    `${hostname}: ${mountPoint} is not mounted. Its volume is ${phase}. ${errorMessage}`.trim(),
  ];
}
