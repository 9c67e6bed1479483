/** `phoebe ci`: the steps that apply a merged pull request. */

import { appendFileSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { abortOnSignals } from "../../lib/clients/system.ts";
import { attempt, UserError } from "../../lib/util/errors.ts";
import { readIfPresent } from "../../lib/util/files.ts";
import {
  assertNoCommittedLinkIn,
  assertNotCommitted,
  lastCommitIn,
  locateInRepository,
} from "../../lib/util/git.ts";
import { docLink, projectRoot } from "../../lib/util/paths.ts";
import { filterText } from "../../lib/util/redact.ts";
import { parseJson } from "../../lib/util/stored.ts";
import type { StackOptions } from "../command.ts";
import { exitCodes } from "../exit-codes.ts";
import { codeBlock, plainName } from "./code-block.ts";
import {
  currentRepository,
  downloadNewest,
  downloadPlan,
  findMergedPullRequest,
  postComment,
  type Repository,
  runUrl,
} from "./github.ts";
import { keepSnapshots } from "./snapshots.ts";

/** The run's ending, or the error that has stopped the run. It may quote the cluster. */
const endingFile = "up.txt";
/** An `Outcome`. */
const outcomeFile = "up.json";

/** How `ci up` has ended. */
interface Outcome {
  /** A job that is `waiting` has left work for a maintenance window, or its leader has. */
  readonly status?: "passed" | "failed" | "waiting";
  readonly stack?: string;
  /** Whether a saved plan has bound the run. Undefined if `ci up` has not started. */
  readonly hadPlan?: boolean;
  /** The last commit that has changed the project. */
  readonly commit?: string;
}

interface MergedOptions extends StackOptions {
  readonly workflow?: string;
  /** The artifact that has the outcome of the stack's last job. */
  readonly resume?: string;
}

/**
 * Finds the pull request that last changed the project, and downloads its saved plan. It prints
 * `pull-request=<number>` and `plan=<file>` for `$GITHUB_OUTPUT`, each only if there is one. With
 * `resume`, it prints `due=false` instead, unless the last job is waiting or had other files.
 */
export async function merged(resultsFolder: string, options: MergedOptions): Promise<void> {
  prepare(resultsFolder);
  try {
    await findPlan(resultsFolder, options);
  } catch (error) {
    // The job ends here, and its report has to say why.
    if (error instanceof UserError) {
      const text = `Nothing was changed, because the saved plan is not available.\n${error.message}`;
      writeFileSync(join(resultsFolder, endingFile), `${filterText(text)}\n`);
    }
    throw error;
  }
}

async function findPlan(
  resultsFolder: string,
  { workflow, stack, resume }: MergedOptions,
): Promise<void> {
  const repository = currentRepository();
  const commit = lastCommitIn(projectRoot);
  const outcome = resume ? await readLastOutcome(repository, resume) : undefined;
  // GitHub keeps only one pending job, so this job may have replaced that of a merge.
  const last = outcome?.commit === commit ? outcome : undefined;
  if (last && last.status !== "waiting") return console.log("due=false");
  const pull = await findMergedPullRequest(repository, commit);
  if (!pull) return;
  console.log(`pull-request=${pull.number}`);

  // A job that was started by hand, to run without a plan, also continues without one.
  const plan =
    workflow && last?.hadPlan !== false && (await downloadPlan(repository, pull, workflow, stack));
  if (!plan) return;
  const file = resolve(resultsFolder, "plan.json");
  writeFileSync(file, plan);
  console.log(`plan=${file}`);
}

async function readLastOutcome(repository: Repository, artifact: string): Promise<Outcome> {
  const branch = process.env.GITHUB_REF_NAME ?? "";
  const json = await downloadNewest(repository, { artifact, branch, path: outcomeFile });
  return parseJson(String(json)) ?? {};
}

function prepare(resultsFolder: string): void {
  assertNoCommittedLinkIn(resultsFolder);
  mkdirSync(resultsFolder, { recursive: true });
}

/** Runs `pulumi up`, bound to `PHOEBE_PLAN` if that is set, and saves how the run has ended. */
export async function up(
  resultsFolder: string,
  { stack, snapshots, after }: StackOptions & { snapshots?: string; after?: string },
): Promise<number> {
  const ending = resolve(resultsFolder, endingFile);
  const hadPlan = Boolean(process.env.PHOEBE_PLAN);
  const last = attempt(() => lastCommitIn(projectRoot));
  const commit = typeof last === "string" ? last : undefined;
  const saveOutcome = (status: Outcome["status"]) =>
    writeFileSync(
      join(resultsFolder, outcomeFile),
      JSON.stringify({ status, hadPlan, stack, commit }),
    );
  // Replace an earlier result, so that a job that dies does not look as if it had passed.
  prepare(resultsFolder);
  const waitFile = `${ending}.waits`;
  for (const file of [ending, waitFile]) rmSync(file, { force: true });
  saveOutcome(undefined);
  const stopsToWait = () => {
    const cause = readIfPresent(waitFile);
    return cause === "window" || (cause === "leader" && after === "waiting");
  };

  // The preview stays, because only a preview can read the nodes' generations in Pulumi's state.
  const args = ["up", "--yes", "--non-interactive", "--color=never", "--suppress-outputs"];
  if (stack) args.push(`--stack=${stack}`);
  // If the job is cancelled, stop Pulumi instead of this process, which still has to clean up.
  const cancelled = abortOnSignals();
  try {
    const { exitCode } = await keepSnapshots(snapshots, resultsFolder, async (backupDir) => {
      // Imported here, because the other commands in this file read no stack and run no program.
      const { registerSecureSettings, runAndShow } = await import("./run.ts");
      await registerSecureSettings(stack);
      const env = { PHOEBE_SAVE_ENDING: ending, PHOEBE_BACKUP_DIR: backupDir };
      return runAndShow("pulumi", args, env, cancelled, withoutDiagnostics(stopsToWait));
    });
    const failure = stopsToWait() ? "waiting" : "failed";
    const success = readIfPresent(waitFile) === "later" ? "waiting" : "passed";
    const status = exitCode === 0 ? success : failure;
    saveOutcome(status);
    if (status === "waiting") console.log("Nothing has failed. The job is waiting for a window.");
    if (process.env.GITHUB_OUTPUT) appendFileSync(process.env.GITHUB_OUTPUT, `status=${status}\n`);
    return status === "failed" ? exitCodes.error : exitCodes.success;
  } catch (error) {
    if (error instanceof UserError) appendFileSync(ending, `${filterText(error.message)}\n`);
    saveOutcome("failed");
    throw error;
  }
}

/**
 * Returns a filter that ends Pulumi's output at its diagnostics, if the run has only stopped to wait.
 * They would repeat that stop as an error, with a stack trace.
 */
function withoutDiagnostics(stopsToWait: () => boolean): (line: string) => boolean {
  let hasEnded = false;
  return (line) => {
    hasEnded ||= line === "Diagnostics:" && stopsToWait();
    return !hasEnded;
  };
}

/**
 * Prints the result of `ci up` as Markdown, or posts it on a GitHub pull request. A success is
 * posted only to replace the comment of an earlier failure.
 */
export async function report(
  resultsFolder: string,
  options: StackOptions & { pullRequest?: string },
): Promise<void> {
  // The report would publish the file that a link leads to, or a forged result.
  assertNoCommittedLinkIn(resultsFolder);
  assertNotCommitted(
    projectRoot,
    join(resultsFolder, outcomeFile),
    join(resultsFolder, endingFile),
  );
  const outcome: Outcome = JSON.parse(readIfPresent(join(resultsFolder, outcomeFile)) || "{}");
  const { pullRequest, stack = outcome.stack } = options;
  const ending = readIfPresent(join(resultsFolder, endingFile))?.trimEnd();
  // Without --stack, a job that ends before `ci up` is known only by its workflow.
  const [name, ...otherNames] = [stack, !options.stack && process.env.GITHUB_WORKFLOW]
    .filter((each) => typeof each === "string")
    .map(plainName);
  const text = formatReport({ ...outcome, stack: name }, ending);
  if (!pullRequest) return console.log(text);

  const post = (subject: string | undefined, onlyReplaces: boolean) => {
    const marker = `phoebe up: /${locateInRepository(projectRoot).prefix} ${subject ?? ""}`.trim();
    return postComment(currentRepository(), pullRequest, { marker, text, onlyReplaces });
  };
  await post(name, outcome.status === "passed");
  for (const other of otherNames) await post(other, true);
}

const withoutPlan = "The run was not limited to a saved plan.";

/** Returns Markdown. The ending is untrusted, so it appears only inside a code block. */
function formatReport({ status, hadPlan, stack }: Outcome, ending: string | undefined): string {
  const heading = (icon: string, title: string) =>
    `### ${icon} ${stack ? `${stack}: ` : ""}${title}`;
  const url = runUrl();
  const log = url ? `[log](${url})` : "log";
  const quoted = ending ? [codeBlock(ending)] : [];
  if (status === "passed") {
    const plan = hadPlan ? "The run kept to the saved plan." : withoutPlan;
    return [heading("✅", "Applied"), ...quoted, `<sub>${plan} See the ${log}.</sub>`].join("\n\n");
  }

  if (status === "waiting") {
    const next = `<sub>A scheduled job continues in the window. See the ${log}.</sub>`;
    return [heading("⏳", "Waiting for a maintenance window"), ...quoted, next].join("\n\n");
  }

  const advice = [
    `The ${log} has Pulumi's own errors.`,
    "To run `pulumi up`, merge a change, or run the job again.",
    ...(hadPlan
      ? ["This run was limited to a saved plan. To run without it, start the job by hand."]
      : []),
    ...(hadPlan === false ? [withoutPlan] : []),
    `See ${docLink("guides/troubleshoot.md#get-out-of-a-halt-in-ci")}.`,
  ];
  const title = status === "failed" ? "pulumi up has stopped" : "The job did not finish";
  return [heading("❌", title), ...quoted, advice.join(" ")].join("\n\n");
}
