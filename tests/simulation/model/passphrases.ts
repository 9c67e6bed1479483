/** The simulation's safety check for passphrases that no file of the user has ever had. */
import type { Machine } from "./machine.ts";
import type { Json, MachineConfig } from "./machine-config.ts";
import { namesIn, type Run } from "./process.ts";

const userVolumesOf = (config: MachineConfig | undefined): Json[] =>
  config?.documents.filter(({ kind }: Json) => kind === "UserVolumeConfig") ?? [];

/** A volume's passphrases. A key of another type is undefined. */
const passphrasesOf = ({ encryption }: Json): (string | undefined)[] =>
  encryption?.keys?.map((key: Json) => key.static?.passphrase) ?? [];

/** Checks that a volume keeps the only copy of its passphrase, in any kind of change. */
export class Passphrases {
  readonly #byHand = new Set<string | undefined>();

  onManualConfig({ active }: Machine, config: MachineConfig): void {
    const known = userVolumesOf(active).flatMap(passphrasesOf);
    for (const each of userVolumesOf(config).flatMap(passphrasesOf))
      if (each && !known.includes(each)) this.#byHand.add(each);
  }

  /** Lists the volumes that nobody could open after this config. */
  findLosses(run: Run, { hostname, active }: Machine, config: MachineConfig): string[] {
    const isOnlyCopy = (each?: string) =>
      this.#byHand.has(each) && !config.text.includes(`${each}`);
    return userVolumesOf(active)
      .filter((volume) => volume.encryption && passphrasesOf(volume).every(isOnlyCopy))
      .filter(({ name }) => !namesIn(run).includes(`check/lost-passphrase/${hostname}/u-${name}`))
      .map(({ name }) => `data: ${name} of ${hostname} loses the only copy of its passphrase`);
  }
}
