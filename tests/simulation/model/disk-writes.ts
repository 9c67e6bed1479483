/** The simulation's safety checks for the disks that Talos writes to for a new volume. */
import { type Disk, hasForeignFiles, pathOf } from "./disks.ts";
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
    const node = run.declared.nodes.find(({ address }) => machine.isAt(address));
    const ofCommand = (run.namedData ?? []).map((name) => name.replace(`${hostname}:`, ""));
    const eraseData = [...(node?.eraseData ?? []), ...ofCommand];
    this.#consents.set(machine, { disks, eraseData, diskChanges: machine.disks.changes });
    volumes.onWrite = (id, disk) => this.#check(machine, id, disk);
  }

  /** Whoever applies a config by hand has chosen its disks. */
  onManualConfig(machine: Machine, config: MachineConfig): void {
    for (const { id } of volumeSpecsOf(config))
      if (!machine.volumes.isReady(id)) this.#consents.get(machine)?.disks.set(id, "any");
  }

  #check(machine: Machine, id: string, disk: Disk): void {
    const { disks, eraseData, diskChanges } = this.#consents.get(machine) as Consent;
    if (machine.disks.changes !== diskChanges) return;
    const place = `${pathOf(disk)} of ${machine.hostname}`;
    const named = disks.get(id) ?? [];
    // Talos creates its own volumes again after a reset, which has its own consent.
    const isOwn = /^[A-Z]+$/.test(id) && disk === machine.disks.system;
    if (!isOwn && named !== "any" && !named.includes(disk.serial))
      this.#report(`plan: Talos writes ${id} to ${place}, which no plan has named`);

    const isNamed = disk.partitions.every(({ number }) =>
      eraseData.includes(`${disk.serial}#${number}`),
    );
    if (disk.table === "mbr" && hasForeignFiles(disk) && !isNamed)
      this.#report(`data: ${id} overwrites the files on ${place} unnamed`);
  }
}
