import { styleText } from "node:util";
import { checkTools } from "../lib/config/check-tools.ts";
import type { StackRef } from "../lib/config/resolve-settings.ts";
import { checkRebuildOffline } from "../lib/releases/rebuild/check.ts";
import { UncheckedError, UserError } from "../lib/util/errors.ts";
import { printJson } from "../lib/util/output.ts";
import { pluralize } from "../lib/util/strings.ts";
import type { StackOptions } from "./command.ts";
import { exitCodes } from "./exit-codes.ts";
import { namedOrAllStacks, readStackOffline } from "./stack.ts";

/** One entry of `stacks` in the output of `--json`. */
type Validation = StackRef &
  (
    | { valid: true; nodes: number; releases: number; note?: string; warnings: string[] }
    | { valid: false; error: string }
    | { valid: null; unchecked: string }
  );

/** `phoebe validate`: runs every check that needs no cluster, credentials or network. */
export async function validate(
  options: StackOptions & { readonly json?: boolean },
): Promise<number> {
  const refs = namedOrAllStacks(options.stack);
  await checkTools(["talosctl"]);

  const stacks: Validation[] = [];
  for (const ref of refs) {
    const result = await validateStack(ref);
    stacks.push(result);
    if (!options.json) console.log(formatValidation(result));
  }

  // As for each stack, null means that no error was found, but not everything was checked.
  const verdicts = stacks.map((stack) => stack.valid);
  const valid = !verdicts.includes(false) && (verdicts.includes(null) ? null : true);
  if (options.json) printJson({ valid, stacks }, 2);
  if (valid === null) return exitCodes.unknown;
  return valid ? exitCodes.success : exitCodes.error;
}

async function validateStack(ref: StackRef): Promise<Validation> {
  try {
    const { stack, warning } = await readStackOffline(ref);
    const rebuild = await checkRebuildOffline(stack);
    const warnings = [warning ?? [], stack.warnings, rebuild.warnings].flat();
    return {
      ...ref,
      valid: true,
      nodes: stack.nodes.length,
      releases: stack.releases.length,
      note: rebuild.note,
      warnings,
    };
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    if (error instanceof UncheckedError) return { ...ref, valid: null, unchecked: error.message };
    return { ...ref, valid: false, error: error.message };
  }
}

function formatValidation(result: Validation): string {
  const indent = (text: string) => text.replace(/^/gm, "  ");
  if (result.valid === null) {
    const verdict = `${styleText("yellow", "unchecked")}. Its machine configs were not validated.`;
    return `${result.file}: ${verdict}\n${indent(result.unchecked)}`;
  }
  if (!result.valid)
    return `${result.file}: ${styleText("red", "invalid")}\n${indent(result.error)}`;

  const size = `${pluralize(result.nodes, "node")}, ${pluralize(result.releases, "release")}`;
  return [
    `${result.file}: ${styleText("green", "valid")} (${size})`,
    ...(result.note ? [`  ${result.note}`] : []),
    ...result.warnings.map(
      (warning) => `  ${styleText("yellow", "Warning:")} ${warning.replaceAll("\n", "\n    ")}`,
    ),
  ].join("\n");
}
