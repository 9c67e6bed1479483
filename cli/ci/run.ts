/** Runs programs for `phoebe ci`, and keeps secrets out of what they print. */
import { execa } from "execa";
import { decryptSettings, needsPulumi } from "../../lib/config/resolve-settings.ts";
import { readStackConfig, stackFiles } from "../../lib/config/settings.ts";
import { UserError } from "../../lib/util/errors.ts";
import { projectRoot } from "../../lib/util/paths.ts";
import { filterText } from "../../lib/util/redact.ts";
import { locateStack, selectedStack } from "../select-stack.ts";

/** Gives the filter a stack's encrypted settings, because Pulumi's diff may show them. */
export async function registerSecureSettings(name: string | undefined): Promise<void> {
  const files = name ? [locateStack(name).file] : [...stackFiles(projectRoot).values()];
  if (!files.some((file) => needsPulumi(readStackConfig(projectRoot, file)))) return;

  await decryptSettings(locateStack(name || (await selectedStack())));
}

/**
 * Runs a program, and shows its output without secrets and without commands for a CI runner.
 *
 * @param isShown - Selects the lines of the standard output.
 */
export async function runAndShow(
  program: string,
  args: readonly string[],
  env?: Record<string, string>,
  cancelSignal?: AbortSignal,
  isShown: (line: string) => boolean = () => true,
): Promise<{ output: string; errors: string; exitCode: number | undefined }> {
  // The output arrives in chunks, which may end within a secret.
  function* redactLine(line: unknown) {
    yield filterText(String(line));
  }
  function* selectLine(line: unknown) {
    if (isShown(String(line))) yield line;
  }
  const child = execa(program, args, {
    cwd: projectRoot,
    env,
    // Send SIGTERM, and then let the program end by itself, so that Pulumi can unlock its state.
    cancelSignal,
    forceKillAfterDelay: false,
    all: true,
    reject: false,
    stdin: "ignore",
    stdout: [selectLine, redactLine],
    stderr: redactLine,
  });
  child.all.pipe(process.stdout, { end: false });
  const { all, stderr, exitCode, code } = await child;
  if (code === "ENOENT") throw new UserError(`${program} is not installed, or not on the PATH.`);
  return { output: String(all), errors: String(stderr), exitCode };
}
