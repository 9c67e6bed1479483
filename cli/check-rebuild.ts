import { checkTools } from "../lib/config/check-tools.ts";
import type { StackRef } from "../lib/config/resolve-settings.ts";
import { checkRebuild, formatRebuild, type Rebuild } from "../lib/releases/rebuild/check.ts";
import { UncheckedError, UserError } from "../lib/util/errors.ts";
import { projectRoot } from "../lib/util/paths.ts";
import type { StackOptions } from "./command.ts";
import { exitCodes } from "./exit-codes.ts";
import { namedOrAllStacks, readStackOffline } from "./stack.ts";

/** `phoebe check-rebuild`: says for each stack whether it could bring up a new cluster. */
export async function checkRebuildCommand(options: StackOptions): Promise<number> {
  const refs = namedOrAllStacks(options.stack);
  await checkTools(["talosctl"]);

  const verdicts: Rebuild["verdict"][] = [];
  for (const ref of refs) verdicts.push(await checkStack(ref));
  if (verdicts.includes("fails")) return exitCodes.error;
  return verdicts.includes("unchecked") ? exitCodes.unknown : exitCodes.success;
}

async function checkStack(ref: StackRef): Promise<Rebuild["verdict"]> {
  try {
    const { stack, warning } = await readStackOffline(ref);
    const rebuild = await checkRebuild(projectRoot, stack);
    console.log(`${ref.file}: ${formatRebuild(rebuild)}`);
    if (warning) console.log(`  Warning: ${warning}`);
    return rebuild.verdict;
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    const isUnchecked = error instanceof UncheckedError;
    const verdict = isUnchecked ? "unchecked. Its machine configs were not rendered." : "invalid";
    console.log(`${ref.file}: ${verdict}\n${error.message.replace(/^/gm, "  ")}`);
    return isUnchecked ? "unchecked" : "fails";
  }
}
