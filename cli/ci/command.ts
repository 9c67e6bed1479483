/** `phoebe ci`: the steps that check a pull request. They exchange files in a results folder. */
import {
  appendFileSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { basename, join, resolve } from "node:path";
import pMap from "p-map";
import semver from "semver";
import { downloadInto } from "../../lib/clients/net/download.ts";
import { abortOnSignals } from "../../lib/clients/system.ts";
import { readStackFile, stackFiles } from "../../lib/config/settings.ts";
import {
  defaultVersions,
  helmDownload,
  kubernetesDownload,
  sopsDownload,
  talosctlDownload,
} from "../../lib/setup/tool-releases.ts";
import { ErrorCollector } from "../../lib/util/config-error.ts";
import { UserError } from "../../lib/util/errors.ts";
import { readIfPresent } from "../../lib/util/files.ts";
import {
  assertNoCommittedLinkIn,
  assertNotCommitted,
  findGitRoot,
  listFiles,
  locateInRepository,
} from "../../lib/util/git.ts";
import { packageScript, projectRoot } from "../../lib/util/paths.ts";
import { resolveInRepository } from "../../lib/util/reader.ts";
import { filterText } from "../../lib/util/redact.ts";
import { parseJson } from "../../lib/util/stored.ts";
import { valueAt } from "../../lib/util/values.ts";
import { sortVersions, versionPattern } from "../../lib/util/versions.ts";
import type { StackOptions } from "../command.ts";
import { exitCodes } from "../exit-codes.ts";
import { namedOrAllStacks } from "../select-stack.ts";
import {
  diffFile,
  formatComment,
  type ResultFile,
  type Results,
  releaseDiffFile,
  type Status,
  sections,
} from "./comment.ts";
import { currentRepository, postComment, runUrl } from "./github.ts";
import { formatManifestDiff, formatReleaseDiff } from "./release-diff.ts";
import { registerSecureSettings, runAndShow } from "./run.ts";

/**
 * Returns the newest Talos version of any stack or node in a project, or else phoebe's default.
 *
 * @throws {UserError} If one is invalid. The version goes into a download URL, where "../" could
 *   select another repository.
 */
export function newestTalosVersion(root: string): string {
  const versions = [...stackFiles(root).values()].flatMap((file) => {
    const { talosVersion, nodes } = readStackFile(root, file);
    const nodeVersions = Array.isArray(nodes) ? nodes.map((node) => node?.talosVersion) : [];
    const declared = [talosVersion, ...nodeVersions].filter(
      (version) => typeof version === "string",
    );
    const invalid = declared.find((version) => version !== `v${semver.valid(version)}`);
    if (invalid !== undefined)
      throw new UserError(`${file}: talosVersion "${invalid}" is not a version like v1.14.1.`);
    return declared;
  });
  return semver.rsort(versions)[0] ?? defaultVersions.talos;
}

/** kubectl works with Kubernetes of its own minor version, and of the two next to it. */
export function newestKubernetesVersion(): string {
  const declared = [...stackFiles(projectRoot).values()]
    .map((file) => String(readStackFile(projectRoot, file).kubernetesVersion))
    .filter((version) => versionPattern.test(version));
  return sortVersions(declared).at(-1) ?? defaultVersions.kubernetes;
}

/** Downloads the tools. It uses no cache, which an untrusted job could have filled. */
export async function installTools(folder: string): Promise<void> {
  if (process.platform !== "linux") throw new UserError("phoebe ci tools needs Linux.");
  const downloads = [
    talosctlDownload(newestTalosVersion(projectRoot)),
    kubernetesDownload("kubectl", newestKubernetesVersion()),
    helmDownload(defaultVersions.helm),
    sopsDownload(defaultVersions.sops),
  ];
  assertNoCommittedLinkIn(folder);
  mkdirSync(folder, { recursive: true });
  await pMap(downloads, (download) => downloadInto(folder, download));
  console.log(resolve(folder));
}

/** Runs the checks that need no credentials, and stops at the first that fails. */
export async function check(resultsFolder: string, { base }: { base: string }): Promise<number> {
  const diffPath = resolve(resultsFolder, diffFile);
  const checks: [ResultFile, string[]][] = [
    ["validation.txt", ["validate", "--rebuild"]],
    ["render.txt", ["render", "--diff", base, "--save-diff", diffPath]],
  ];

  for (const [file] of checks) startResult(resultsFolder, file);
  startResult(resultsFolder, "releases.txt");
  for (const file of [diffFile, releaseDiffFile])
    rmSync(join(resultsFolder, file), { force: true });
  for (const [file, args] of checks) {
    const exitCode = await runAndRecord(resultsFolder, file, process.execPath, [
      packageScript("cli/main.ts"),
      ...args,
    ]);
    // What cannot be checked, such as a private chart or a newer Talos, is named in the result.
    const failure = exitCode === exitCodes.unknown ? "unchecked" : "failed";
    const status = exitCode === exitCodes.success ? "passed" : failure;
    saveStatus(resultsFolder, file, status);
    if (status === "failed") return exitCodes.error;
  }
  const isRefused = await recordRefusals(resultsFolder, base);
  await recordReleases(resultsFolder, base);
  return isRefused ? exitCodes.error : exitCodes.success;
}

/** Adds what a run would refuse to the result of the validation. Returns true if there is any. */
async function recordRefusals(resultsFolder: string, base: string): Promise<boolean> {
  // Without both commits' configs, the comment already says that they could not be compared.
  if (!existsSync(join(resultsFolder, diffFile))) return false;
  const record = (text: string, status: Status) => {
    console.log(text);
    appendFileSync(join(resultsFolder, "validation.txt"), `${filterText(text)}\n`);
    saveStatus(resultsFolder, "validation.txt", status);
  };
  const { describeRefusals } = await import("./refusals.ts");
  try {
    const lines = await describeRefusals(base, namedOrAllStacks(undefined));
    if (lines.length > 0) record(lines.join("\n"), "failed");
    return lines.length > 0;
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    record(`The change was not checked against ${base}.\n${error.message}`, "unchecked");
    return false;
  }
}

/** Shows and saves how the releases differ from a commit. If none does, there is no result. */
async function recordReleases(resultsFolder: string, base: string): Promise<void> {
  const record = (text: string, status: Status) => {
    console.log(text);
    writeFileSync(join(resultsFolder, "releases.txt"), filterText(text));
    saveStatus(resultsFolder, "releases.txt", status);
  };
  const { compareReleases } = await import("./compare-releases.ts");
  try {
    const { diffs, manifests } = await compareReleases(base);
    const texts = [...diffs.map(formatReleaseDiff), ...manifests.map(formatManifestDiff)];
    if (texts.length === 0) return rmSync(join(resultsFolder, "releases.txt.status"));
    const json = JSON.stringify(diffs, (_, each) =>
      typeof each === "string" ? filterText(each) : each,
    );
    writeFileSync(join(resultsFolder, releaseDiffFile), json);
    const status = diffs.every(({ objects }) => objects) ? "passed" : "unchecked";
    record(texts.join("\n\n"), status);
  } catch (error) {
    if (!(error instanceof UserError)) throw error;
    record(`The releases were not compared.\n${error.message}`, "unchecked");
  }
}

/**
 * Runs `pulumi preview`. The stack's secrets command runs only if `PHOEBE_ALLOWED_SECRETS_COMMAND`
 * names it, because a pull request can edit that command.
 */
export async function preview(resultsFolder: string, { stack }: StackOptions): Promise<number> {
  assertNoOutsideLinks(findGitRoot(projectRoot));
  startResult(resultsFolder, "preview.txt");
  const env = {
    PHOEBE_SAVE_PLAN: resolve(resultsFolder, "plan.json"),
    PHOEBE_ALLOWED_SECRETS_COMMAND: process.env.PHOEBE_ALLOWED_SECRETS_COMMAND || "[]",
  };
  rmSync(env.PHOEBE_SAVE_PLAN, { force: true });
  const args = ["preview", "--diff", "--non-interactive", "--color=never"];
  if (stack) args.push(`--stack=${stack}`);
  await registerSecureSettings(stack);
  // This process has to outlive Pulumi, which dies if it writes to a pipe that has no reader. Its
  // plugins would then keep running.
  const cancelled = abortOnSignals();
  const exitCode = await runAndRecord(resultsFolder, "preview.txt", "pulumi", args, env, cancelled);
  cancelled.throwIfAborted();
  saveStatus(resultsFolder, "preview.txt", exitCode === 0 ? "passed" : "failed");
  // Pulumi's preview of a blocked plan succeeds, although its update cannot.
  const plan = parseJson(readIfPresent(env.PHOEBE_SAVE_PLAN) ?? "");
  const isBlocked = [valueAt(plan, "prevented", "blocked") ?? []].flat().length > 0;
  return exitCode === 0 && !isBlocked ? exitCodes.success : exitCodes.error;
}

/** Replaces an earlier result, so that a job that dies does not look as if it had passed. */
function startResult(resultsFolder: string, file: ResultFile): void {
  assertNoCommittedLinkIn(resultsFolder);
  mkdirSync(resultsFolder, { recursive: true });
  rmSync(join(resultsFolder, file), { force: true });
  saveStatus(resultsFolder, file, "did not finish");
}

function saveStatus(resultsFolder: string, file: ResultFile, status: Status): void {
  writeFileSync(join(resultsFolder, `${file}.status`), status);
}

/**
 * Refuses symbolic links that lead out of the repository. phoebe would not read through one, but
 * Pulumi and Node.js would, and their errors quote files. A cache could also be written through it.
 */
function assertNoOutsideLinks(gitRoot: string): void {
  const errors = new ErrorCollector();
  // Each entry is `<mode> <hash> <stage>\t<path>`, and a symbolic link has the mode 120000.
  for (const entry of listFiles(gitRoot, "--stage")) {
    const [, link] = /^120000 .*?\t(.*)$/s.exec(entry) ?? [];
    if (link) errors.collect(() => resolveInRepository(gitRoot, link));
  }
  errors.throwIfAny();
}

/** Runs a program, shows its output and saves it as a result. Returns its exit code, if any. */
async function runAndRecord(
  resultsFolder: string,
  file: ResultFile,
  program: string,
  args: readonly string[],
  env?: Record<string, string>,
  cancelSignal?: AbortSignal,
): Promise<number | undefined> {
  const { output, errors, exitCode } = await runAndShow(program, args, env, cancelSignal);
  // The diff that `render` prints is only for the log. The comment is made from the saved data.
  writeFileSync(join(resultsFolder, file), `${file === "render.txt" ? errors : output}\n`);
  return exitCode;
}

function readResults(folder: string): Results {
  const files = sections
    .flatMap(({ file }) => [file, `${file}.status`])
    .concat(diffFile, releaseDiffFile);
  assertNotCommitted(projectRoot, ...files.map((file) => join(folder, file)));
  const contents = files
    .filter((file) => existsSync(join(folder, file)))
    .map((file) => [file, readFileSync(join(folder, file), "utf8")]);
  return Object.fromEntries(contents);
}

/**
 * Prints the results as Markdown, or posts them on a GitHub pull request. The previews of several
 * stacks are in `stacks/<name>/`.
 */
export async function comment(
  resultsFolder: string,
  options: { pullRequest?: string },
): Promise<void> {
  // The comment would publish the file that a link leads to, or a forged result.
  assertNoCommittedLinkIn(resultsFolder);
  const previews = globSync("stacks/*", { cwd: resultsFolder })
    .sort()
    .map((folder) => [basename(folder), readResults(join(resultsFolder, folder))] as const);
  const text = formatComment(readResults(resultsFolder), runUrl(), new Map(previews));
  if (!options.pullRequest) return console.log(text);

  const marker = `phoebe: /${locateInRepository(projectRoot).prefix}`;
  await postComment(currentRepository(), options.pullRequest, { marker, text });
}
