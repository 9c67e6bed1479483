/** Reports all missing and outdated tools at once, before any work starts. */
import { resolve } from "node:path";
import { type Arguments, argv } from "../clients/arguments.ts";
import { runProgram } from "../clients/process.ts";
import { findTool, installHints, notInstalled, type ToolName } from "../clients/tools.ts";
import { UncheckedError, UserError } from "../util/errors.ts";
import { exists, readExternalText } from "../util/reader.ts";
import { minorOf, supportedTalos, truncateToMinor } from "../util/versions.ts";
import type { Cluster } from "./schema.ts";
import { isSopsEncrypted } from "./secrets/detection.ts";

/** The tools that have a minimum version, and the arguments that print their version. */
const versionRequirements: Partial<Record<ToolName, { minimum: string; args: Arguments }>> = {
  // An older talosctl lacks `upgrade --drain=false`, and phoebe drains nodes itself.
  talosctl: { minimum: "v1.13", args: argv`version --client` },
  helm: { minimum: "v3.13", args: argv`version --short` },
};

/** Lists the tools that are needed to load a stack with its secrets. */
export function toolsToLoadStack(root: string, { secrets }: Cluster): ToolName[] {
  const path = typeof secrets === "string" ? resolve(root, secrets) : "";
  const text = exists(path) ? readExternalText(path) : "";
  return isSopsEncrypted(text) ? ["talosctl", "sops"] : ["talosctl"];
}

/**
 * Checks that tools are installed and new enough.
 *
 * @param talosVersion - The declared Talos version. talosctl must have at least its minor version.
 * @param preface - Whole lines that precede the advice, such as where the version comes from.
 * @throws {UserError} Lists every problem, each with where to get the tool. It is an
 *   `UncheckedError` if the tools would do for an older `talosVersion`.
 */
export async function checkTools(
  names: readonly ToolName[],
  talosVersion?: string,
  preface = doubtVersion(talosVersion),
): Promise<void> {
  const problems = await findProblems(names, talosVersion);
  if (problems.length === 0) return;
  const advice = ["Install or update these tools:", ...problems].join("\n  ");
  const message = `${preface}${advice}`;
  const isOnlyTalosNewer = (await findProblems(names)).length === 0;
  throw isOnlyTalosNewer ? new UncheckedError(message) : new UserError(message);
}

/** Keeps the user from searching for a talosctl that does not exist. */
function doubtVersion(talosVersion: string | undefined): string {
  const { newest } = supportedTalos;
  if (!talosVersion || !isOlderMinor(newest, talosVersion)) return "";
  return `talosVersion ${talosVersion} may be a typo: phoebe knows Talos up to ${newest}.\n`;
}

async function findProblems(names: readonly ToolName[], talosVersion?: string): Promise<string[]> {
  const results = await Promise.all(
    [...new Set(names)].map((name) =>
      findProblem(name, name === "talosctl" ? talosVersion : undefined),
    ),
  );
  return results.filter((problem) => problem !== undefined);
}

const isOlderMinor = (a: string, b: string) => minorOf(a) < minorOf(b);

/** Caches version output by executable path, because an import checks talosctl many times. */
const versionOutputs = new Map<string, Promise<string>>();

function readVersionOutput(path: string, args: Arguments): Promise<string> {
  return versionOutputs.getOrInsertComputed(path, () => runProgram(path, args));
}

async function findProblem(name: ToolName, declaredVersion?: string): Promise<string | undefined> {
  const path = findTool(name);
  if (!path) return notInstalled(name);
  const tool = versionRequirements[name];
  if (!tool) return undefined;

  const minimum =
    declaredVersion && isOlderMinor(tool.minimum, declaredVersion)
      ? truncateToMinor(declaredVersion)
      : tool.minimum;
  try {
    // A development build may print no version. It is accepted.
    const [version] = /v\d+\.\d+\.\d+/.exec(await readVersionOutput(path, tool.args)) ?? [];
    if (!version || !isOlderMinor(version, minimum)) return undefined;
    return `${name} ${version} is too old. Install ${minimum} or newer: ${installHints[name]}`;
  } catch (error) {
    return `${name} does not run (${(error as Error).message}): ${installHints[name]}`;
  }
}
