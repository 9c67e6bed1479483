/** Gives a lab the settings that only the user's Pulumi backend can read. */

import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import {
  decryptSettings,
  needsPulumi,
  type ResolvedSettings,
} from "../lib/config/resolve-settings.ts";
import { readStackConfig, type Settings } from "../lib/config/settings.ts";
import { UserError } from "../lib/util/errors.ts";
import { ensurePrivateFolder } from "../lib/util/files.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { registerSecrets } from "../lib/util/redact.ts";
import { log } from "./log.ts";
import { writeSecret } from "./secrets.ts";
import { isLabShell } from "./shell.ts";

/** The settings that Pulumi last decrypted. `written` is what the stack file said at that time. */
interface SavedSettings extends ResolvedSettings {
  readonly written: Settings;
}

/** The stack whose settings to read. */
export interface SettingsSource {
  readonly stack: string;
  /** The folder of the stack file. Defaults to the user's project. */
  readonly project?: string;
}

/**
 * Reads a stack's settings with their `secure:` and ESC values. The lab's shell cannot reach the
 * user's Pulumi backend, so the values are saved in `folder`, where other users cannot read them and
 * git ignores them. Values that cannot be read stay encrypted.
 */
export async function readDeclaredSettings(
  folder: string,
  { stack, project = projectRoot }: SettingsSource,
): Promise<ResolvedSettings> {
  const file = `Pulumi.${stack}.yaml`;
  const config = readStackConfig(project, file);
  const written = config.settings;
  if (!needsPulumi(config)) return { settings: written, secrets: [] };

  const savedFile = join(folder, `decrypted.${stack}.json`);
  if (!isLabShell()) {
    const resolved = await decryptSettings({ name: stack, file }, project).catch(warn);
    if (resolved) {
      // The values also reach the lab's stack file, state and machines, all in this folder.
      ensurePrivateFolder(folder);
      writeSecret(savedFile, JSON.stringify({ ...resolved, written } satisfies SavedSettings));
      return resolved;
    }
  }

  if (existsSync(savedFile))
    return applySavedValues(JSON.parse(readFileSync(savedFile, "utf8")), written);
  if (config.hasEnvironment) log("Warning: the lab runs without the stack's ESC environment.");
  return { settings: written, secrets: [] };
}

function warn(error: unknown): undefined {
  if (!(error instanceof UserError)) throw error;
  log(`Warning: ${error.message}`);
}

/** Uses the saved value of each setting that has not been edited since it was saved. */
function applySavedValues(saved: SavedSettings, written: Settings): ResolvedSettings {
  registerSecrets(saved.secrets);
  const unchanged = Object.entries(saved.settings).filter(([key]) =>
    isDeepStrictEqual(saved.written[key], written[key]),
  );
  return { settings: { ...written, ...Object.fromEntries(unchanged) }, secrets: saved.secrets };
}
