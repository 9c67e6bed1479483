/** Loads the stack that an import has written, and runs the rebuild check on it. */
import { readSettingsOffline } from "../../lib/config/resolve-settings.ts";
import { checkRebuild, type Rebuild } from "../../lib/releases/rebuild/check.ts";
import type { Note } from "../../lib/setup/import/notes.ts";
import type { ImportedStack } from "../../lib/setup/import/stack.ts";
import type { Target } from "../../lib/setup/import/target.ts";
import { readImportedStack } from "../../lib/setup/import/validate.ts";
import { disableApps } from "../../lib/setup/import/write.ts";
import { UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";

/**
 * Checks a written stack. Its nodes are known to be valid. Apps that the import proposed and that
 * `phoebe validate` rejects are taken out of the stack file, and become a step for the user.
 *
 * @throws {UserError} If the user's own settings or apps in an existing stack are invalid.
 */
export async function verifyStack(
  name: string,
  { missingSchematics }: ImportedStack,
  target: Target,
): Promise<{ rebuild: Rebuild; notes: Note[] }> {
  const file = `Pulumi.${name}.yaml`;
  const check = async () => {
    const { settings } = readSettingsOffline(file);
    const stack = await readImportedStack(projectRoot, name, settings, missingSchematics);
    return checkRebuild(projectRoot, stack);
  };

  try {
    return { rebuild: await check(), notes: [] };
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    if (target === "same-cluster")
      throw new UserError(
        `Wrote ${file}, but what it kept of your files is invalid:\n${error.message}`,
      );
    disableApps(projectRoot, name);
    const detail = `is not used yet. Fix this, then list the folder in phoebe:apps:\n${error.message}`;
    return { rebuild: await check(), notes: [{ path: `stacks/${name}/apps`, detail }] };
  }
}
