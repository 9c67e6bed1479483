import { checkTools } from "../lib/config/check-tools.ts";
import { checkSchematics, type Stack } from "../lib/config/load.ts";
import { previousToolWarnings } from "../lib/config/previous-tools.ts";
import type { StackRef } from "../lib/config/resolve-settings.ts";
import { readStackConfig } from "../lib/config/settings.ts";
import {
  checkRebuild,
  checkRebuildOffline,
  formatRebuild,
  type Rebuild,
} from "../lib/releases/rebuild/check.ts";
import { declareOffline } from "../lib/rollout/declare-offline.ts";
import { warnOfTrustdProxy } from "../lib/rollout/validation/proxy.ts";
import { UncheckedError, UserError } from "../lib/util/errors.ts";
import { printJson } from "../lib/util/output.ts";
import { projectRoot } from "../lib/util/paths.ts";
import { pluralize } from "../lib/util/strings.ts";
import { forStream, screenStyle as style } from "../lib/util/style.ts";
import type { StackOptions } from "./command.ts";
import { exitCodes } from "./exit-codes.ts";
import { print } from "./print.ts";
import { namedOrAllStacks } from "./select-stack.ts";
import { openSelectedStack, readStackOffline } from "./stack.ts";

interface ValidateOptions extends StackOptions {
  readonly rebuild?: boolean;
  readonly secrets?: boolean;
  readonly json?: boolean;
}

/** Null means that no error was found, but that not everything was checked. */
type Verdict = boolean | null;

/** The result for a stack that could be loaded. Only the rebuild check can still fail it. */
interface LoadedStack {
  readonly valid: Verdict;
  readonly nodes: number;
  readonly releases: number;
  readonly note?: string;
  readonly warnings: readonly string[];
  /** Present with `--secrets`. */
  readonly secrets?: keyof typeof secretsResults;
  /** Present with `--rebuild`. */
  readonly rebuild?: Rebuild;
}

/** One entry of `stacks` in the output of `--json`. */
type Validation = StackRef &
  (LoadedStack | { valid: false; error: string } | { valid: null; unchecked: string });

const secretsResults = {
  readable: "The secrets are readable and complete.",
  partial:
    "The cluster's own secrets are readable, but the apps' secrets could not all be checked.",
};

const rebuildVerdicts: Record<Rebuild["verdict"], Verdict> = {
  passes: true,
  "nodes-only": true,
  unchecked: null,
  fails: false,
};

/**
 * `phoebe validate`: runs the checks that need no cluster. Only `--rebuild` downloads charts and
 * asks Image Factory, and only `--secrets` uses credentials.
 */
export async function validate(options: ValidateOptions): Promise<number> {
  const refs = namedOrAllStacks(options.stack);
  await checkTools(["talosctl"]);

  const stacks: Validation[] = [];
  for (const ref of refs) {
    const result = await validateStack(ref, options);
    stacks.push(result);
    if (!options.json) print(formatValidation(result));
  }

  const verdicts = stacks.map((stack) => stack.valid);
  const valid = !verdicts.includes(false) && (verdicts.includes(null) ? null : true);
  if (options.json) printJson({ valid, stacks }, 2);
  if (valid === null) return exitCodes.unknown;
  return valid ? exitCodes.success : exitCodes.error;
}

async function validateStack(ref: StackRef, options: ValidateOptions): Promise<Validation> {
  try {
    const { stack, warning }: { stack: Stack; warning?: string } = options.secrets
      ? { stack: await openSelectedStack(ref.name) }
      : await readStackOffline(ref);
    const secrets = stack.unevaluated.length === 0 ? "readable" : "partial";
    const loaded: StackRef & LoadedStack = {
      ...ref,
      valid: true,
      nodes: stack.nodes.length,
      releases: stack.releases.length,
      warnings: [
        warning ?? [],
        readStackConfig(projectRoot, ref.file).warnings,
        stack.warnings,
        warnOfTrustdProxy(declareOffline(stack)),
        previousToolWarnings(projectRoot, ref.file, stack),
      ].flat(),
      secrets: options.secrets ? secrets : undefined,
    };
    if (options.rebuild) {
      const [rebuild, ofFactory] = await Promise.all([
        checkRebuild(projectRoot, stack),
        checkSchematics(projectRoot, stack),
      ]);
      const warnings = [...loaded.warnings, ...ofFactory];
      return { ...loaded, valid: rebuildVerdicts[rebuild.verdict], warnings, rebuild };
    }
    const { note, warnings } = await checkRebuildOffline(stack);
    return { ...loaded, note, warnings: [...loaded.warnings, ...warnings] };
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    if (error instanceof UncheckedError) return { ...ref, valid: null, unchecked: error.message };
    return { ...ref, valid: false, error: error.message };
  }
}

function formatValidation(result: Validation): string {
  const indent = (text: string) => text.replace(/^/gm, "  ");
  const heading = `${result.file}: ${formatVerdict(result.valid)}`;
  if ("error" in result) return `${heading}\n${indent(result.error)}`;
  if ("unchecked" in result)
    return `${heading}. Its machine configs were not validated.\n${indent(result.unchecked)}`;

  const { nodes, releases, note, warnings, secrets, rebuild } = result;
  return [
    `${heading} (${pluralize(nodes, "node")}, ${pluralize(releases, "release")})`,
    ...(note ? [note] : []),
    ...warnings.map(
      (warning) => `${forStream(style.warning("Warning:"))} ${warning.replaceAll("\n", "\n    ")}`,
    ),
    ...(secrets ? [secretsResults[secrets]] : []),
    ...(rebuild ? [formatRebuild(rebuild)] : []),
  ].join("\n  ");
}

function formatVerdict(valid: Verdict): string {
  if (valid === null) return forStream(style.warning("unchecked"));
  return forStream(valid ? style.good("valid") : style.danger("invalid"));
}
