/** The simulation's safety checks for what an installation or a volume does to disks and files. */
import { consentNamesOf, type Disk, type DiskPartition, hasForeignFiles, pathOf } from "./disks.ts";
import type { Machine } from "./machine.ts";
import type { MachineConfig } from "./machine-config.ts";
import { namesIn, type Run } from "./process.ts";
import { volumeSpecsOf } from "./volume-specs.ts";

/** What the user has agreed to, as of a machine's latest config. */
interface Consent {
  /** By volume, the serial numbers of the disks that a plan has named. */
  readonly disks: Map<string, readonly string[] | "any">;
  readonly eraseData: readonly string[];
  /** The machine's count of changes to its disks. No plan can foresee a later one. */
  readonly diskChanges: number;
  /** Its count of swapped names, if a run has rebooted it since. That run must allow for a swap. */
  readonly swaps?: number;
}

/** The partitions that a reinstallation may erase from the node's former system disk. */
const ownLabels = /^(EFI|BIOS|BOOT|META|STATE|EPHEMERAL|ETCD)$/;

function eraseDataOf(run: Run, machine: Machine): string[] {
  const node = run.declared.nodes.find(({ address }) => machine.isAt(address));
  const ofCommand = (run.namedData ?? []).map((name) => name.replace(`${machine.hostname}:`, ""));
  return [...(node?.eraseData ?? []), ...ofCommand];
}

/** Checks that Talos writes only to the disks that a plan has named. */
export class DiskWrites {
  readonly #consents = new Map<Machine, Consent>();
  readonly #report: (violation: string) => void;

  constructor(report: (violation: string) => void) {
    this.#report = report;
  }

  /** Called before a run sends a config. A volume that still waits keeps its earlier consent. */
  onConfig(run: Run, machine: Machine, config: MachineConfig): void {
    const { hostname, volumes } = machine;
    const earlier = [...(this.#consents.get(machine)?.disks ?? [])];
    const isNew = !machine.bootConfig;
    const disks = new Map(earlier.filter(([id]) => !isNew && !volumes.isReady(id)));
    const actions = run.plan?.work.actions.filter((action) => action.hostname === hostname) ?? [];
    const installs = actions.some(({ type }) => type === "install" || type === "finish-install");
    const system = machine.disks.system ?? machine.installDiskFor(config);

    for (const { id } of volumeSpecsOf(config)) {
      const named = actions
        .flatMap(({ formats = [] }) => formats)
        .flatMap((format) => (format.volume === id ? format.disks.map((disk) => disk.id) : []));
      if (installs) named.push(system.serial);
      // A restore has no plan, and installs what the stack declares.
      if (run.isRestore || namesIn(run).includes(`check/volume-disk/${hostname}`))
        disks.set(id, "any");
      else if (named.length > 0) disks.set(id, named);
    }
    const eraseData = eraseDataOf(run, machine);
    this.#consents.set(machine, { disks, eraseData, diskChanges: machine.disks.changes });
    volumes.onWrite = (id, disk, partition) => this.#check(machine, id, disk, partition);
    volumes.onCover = (id, path) => this.#checkCover(machine, id, path);
  }

  /** Called before a run sends a machine in maintenance mode its config. */
  onInstall(run: Run, machine: Machine, config: MachineConfig, isReinstall: boolean): void {
    const { hostname, disks, installed } = machine;
    this.onConfig(run, machine, config);
    this.onReboot(run, machine);
    if (installed) {
      const mayBeImage = namesIn(run).includes(`check/unfinished-install/${hostname}`);
      if (!disks.find("META")?.partition.filesystem && !mayBeImage)
        this.#report(`consent: an unfinished installation on ${hostname} is taken as installed`);
      return;
    }
    const disk = machine.installDiskFor(config);
    const data = disk.partitions.filter(
      ({ label = "" }) => !(isReinstall && ownLabels.test(label)),
    );
    const named = eraseDataOf(run, machine);
    if (!consentNamesOf(disk, data).every((name) => named.includes(name)))
      this.#report(`data: the installation erases ${pathOf(disk)} of ${hostname} unnamed`);
  }

  /** Called before a run reboots a machine. */
  onReboot(run: Run, machine: Machine): void {
    const consent = this.#consents.get(machine);
    if (!consent) return;
    const eraseData = [...consent.eraseData, ...eraseDataOf(run, machine)];
    this.#consents.set(machine, { ...consent, eraseData, swaps: machine.disks.swaps });
  }

  /** Whoever applies a config by hand has chosen its disks. */
  onManualConfig(machine: Machine, config: MachineConfig): void {
    for (const { id } of volumeSpecsOf(config))
      if (!machine.volumes.isReady(id)) this.#consents.get(machine)?.disks.set(id, "any");
  }

  /** Returns a machine's consent, unless its disks have changed in a way that no run foresees. */
  #consentOf(machine: Machine): Consent | undefined {
    const consent = this.#consents.get(machine) as Consent;
    const { changes, swaps } = machine.disks;
    return changes - consent.diskChanges === swaps - (consent.swaps ?? swaps) ? consent : undefined;
  }

  #check(machine: Machine, id: string, disk: Disk, partition: DiskPartition | undefined): void {
    const consent = this.#consentOf(machine);
    if (!consent) return;
    const { disks, eraseData, diskChanges } = consent;
    const place = `${pathOf(disk)} of ${machine.hostname}`;
    if (disk.attachedBy) this.#report(`data: ${id} is written to ${place}, which is a pod's`);

    // A new partition in a GPT overwrites nothing.
    const overwritten = disk.table === "gpt" ? [partition ?? []].flat() : disk.partitions;
    const hasFiles = hasForeignFiles({ ...disk, partitions: overwritten });
    const isNamed = consentNamesOf(disk, overwritten).every((name) => eraseData.includes(name));
    if (hasFiles && !isNamed) this.#report(`data: ${id} overwrites the files on ${place} unnamed`);

    const named = disks.get(id) ?? [];
    // Talos creates its own volumes again after a reset, which has its own consent.
    const isOwn = /^[A-Z]+$/.test(id) && disk === machine.disks.system;
    if (isOwn || named === "any" || named.includes(disk.serial)) return;
    if (machine.disks.changes === diskChanges)
      this.#report(`plan: Talos writes ${id} to ${place}, which no plan has named`);
    else if (!disk.table && !disk.filesystem && !this.#isFormattedAnyway(consent, disk))
      this.#report(`plan: a swap of names lets Talos format ${place} for ${id}`);
  }

  /** Whether the user has named a blank disk, or a plan has shown it for any volume. */
  #isFormattedAnyway({ disks, eraseData }: Consent, { serial }: Disk): boolean {
    return [...eraseData, ...disks.values()].flat().includes(serial);
  }

  #checkCover(machine: Machine, id: string, path: string): void {
    const consent = this.#consentOf(machine);
    if (consent && consent.disks.get(id) !== "any" && !consent.eraseData.includes(path))
      this.#report(`data: ${id} hides the files in ${path} of ${machine.hostname} unnamed`);
  }
}
