/** Loads an imported stack as `phoebe validate` does. */
import { mkdirSync, mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { readStack, type Stack } from "../../config/load.ts";
import type { Settings } from "../../config/settings.ts";
import { UserError } from "../../util/errors.ts";
import { writeAtomically } from "../../util/files.ts";

/**
 * Loads a stack's settings. A schematic that the import could not get, and that the user has to
 * supply, counts as the default one.
 */
export function readImportedStack(
  root: string,
  name: string,
  settings: Settings,
  missingSchematics: readonly string[],
): Promise<Stack> {
  const withoutMissing = (entry: Settings) =>
    missingSchematics.includes(String(entry.schematic))
      ? { ...entry, schematic: undefined }
      : entry;
  const nodes = (settings.nodes as Settings[]).map(withoutMissing);
  return readStack(root, `Pulumi.${name}.yaml`, { ...withoutMissing(settings), nodes });
}

/**
 * Validates the settings and patches in a temporary folder, before the project changes.
 *
 * @throws {UserError} If `phoebe validate` would reject them.
 */
export async function assertNodesValid(
  name: string,
  imported: {
    stack: Settings;
    files: ReadonlyMap<string, string>;
    missingSchematics: readonly string[];
  },
): Promise<void> {
  using root = mkdtempDisposableSync(join(tmpdir(), "phoebe-import-"));
  try {
    mkdirSync(join(root.path, "stacks", name, "patches"), { recursive: true });
    for (const [file, text] of imported.files)
      writeAtomically(join(root.path, "stacks", name, file), text);
    // A command is not run here, and needs no copy of the secrets.
    const settings = { ...imported.stack, apps: [], secrets: { command: ["false"] } };
    await readImportedStack(root.path, name, settings, imported.missingSchematics);
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    throw new UserError(
      "Nothing was written, because the stack would be invalid. Fix this in the machine configs, " +
        `on the nodes or in copies that you import as files:\n${error.message}`,
    );
  }
}
