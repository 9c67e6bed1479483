/** Records which steps of the acceptance test have passed, so that `--continue` can resume it. */
import { globSync, readFileSync, writeFileSync } from "node:fs";
import { UserError } from "../../lib/util/errors.ts";
import type { Machine } from "./machines.ts";
import type { DataDisk } from "./volume.ts";

/** The content of a run's `progress.json`. */
export interface Progress {
  /** The run's folder, relative to the project. */
  readonly folder: string;
  readonly machines: readonly Machine[];
  /** By hostname. Empty if the run began without `--data-disk`. */
  readonly dataDisks: Readonly<Record<string, DataDisk>>;
  /** The formatted duration of each passed step, by name. */
  readonly passed: Record<string, string>;
  /** The boot IDs after the last passed step, by hostname. */
  bootIds: Readonly<Record<string, string>>;
}

/** Returns the progress of a new run. It writes nothing. */
export function newProgress(
  machines: readonly Machine[],
  dataDisks: Progress["dataDisks"],
): Progress {
  const timestamp = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
  return { folder: `.acceptance/${timestamp}`, machines, dataDisks, passed: {}, bootIds: {} };
}

/** Writes `progress.json` into the run's folder. */
export function saveProgress(progress: Progress): void {
  writeFileSync(`${progress.folder}/progress.json`, JSON.stringify(progress));
}

/**
 * Reads the progress of the last run.
 *
 * @throws {UserError} If there is none, or it used other addresses.
 */
export function loadProgress(addresses: readonly string[]): Progress {
  const file = globSync(".acceptance/*/progress.json").sort().at(-1);
  if (!file) throw new UserError("There is no run to resume. Remove --continue.");

  const progress: Progress = JSON.parse(readFileSync(file, "utf8"));
  const previous = progress.machines.map(({ address }) => address).join(" ");
  if (previous !== addresses.join(" "))
    throw new UserError(`Only the last run can be resumed. Use its addresses: ${previous}`);
  return progress;
}
