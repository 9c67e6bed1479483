/** Formats the results of the pull request checks, and posts them on GitHub. */

import { httpFetch } from "../../lib/clients/net/http.ts";
import { formatPlan, formatRefusals } from "../../lib/rollout/format/plan.ts";
import type { Plan } from "../../lib/rollout/model/plan.ts";
import { UserError } from "../../lib/util/errors.ts";

/** The combined length of the results. GitHub allows 65,536 characters, headings included. */
const maxLength = 60_000;
const pageSize = 100;

const notice =
  "> This pull request's own code produced the text below. " +
  "Approve the `preview` job only after reading **Files changed**.\n";

/** The files of a results folder, in the order of the comment. */
export const sections = [
  { file: "plan.json", title: "Plan", language: "" },
  { file: "rehearsal.txt", title: "Rehearsal", language: "" },
  { file: "validation.txt", title: "Validation", language: "" },
  { file: "rebuild.txt", title: "Rebuild", language: "" },
  { file: "rendered.diff", title: "Machine configs", language: "diff" },
  { file: "preview.txt", title: "Preview", language: "diff" },
] as const;

/** The name of a file in a results folder. */
export type ResultFile = (typeof sections)[number]["file"];

/** Returns Markdown. The results are untrusted, so they appear only inside code blocks. */
export function formatComment(
  results: Partial<Record<ResultFile, string>>,
  runUrl?: string,
): string {
  const present = sections.filter(({ file }) => results[file] !== undefined);
  const parts = present.map(({ file, title, language }) => {
    const content = results[file] as string;
    const text = file === "plan.json" ? describePlan(content) : content.trimEnd();
    const block = codeBlock(text, language, maxLength / present.length);
    return `<details open><summary>${title}</summary>\n\n${block}\n</details>\n`;
  });
  const body = parts.length > 0 ? parts : ["The checks produced no results.\n"];
  return [notice, ...body, ...(runUrl ? [`[Full log](${runUrl})`] : [])].join("\n");
}

/**
 * Formats `plan.json` as text, and tolerates an unreadable plan. A pull request may update phoebe
 * to a plan format that the base branch cannot read.
 */
function describePlan(json: string): string {
  try {
    const plan = JSON.parse(json) as Plan;
    if (plan.refusals.length > 0) return formatRefusals(plan.refusals);
    return formatPlan(plan).join("\n") || "No node changes.";
  } catch {
    return "The plan cannot be read. See the preview below.";
  }
}

function codeBlock(text: string, language: string, limit: number): string {
  const shown = text.length > limit ? `${text.slice(0, limit)}\n… truncated, see the log` : text;
  // The text cannot close a fence that is longer than any run of backticks in it.
  const fence = "````";
  return `${fence}${language}\n${shown.replaceAll(/`{4,}/g, "```")}\n${fence}`;
}

/** A pull request on GitHub. */
export interface PullRequest {
  /** The repository's API URL, such as `https://api.github.com/repos/owner/name`. */
  readonly repositoryUrl: string;
  readonly number: string;
  readonly token: string;
}

interface Comment {
  readonly id: number;
  readonly body: string;
  readonly user?: { readonly type?: string };
}

/**
 * Updates the project's comment on a pull request, or creates it.
 *
 * @param project - The project's path in the repository. Each project has its own comment.
 */
export async function postComment(pull: PullRequest, project: string, text: string): Promise<void> {
  const marker = `<!-- phoebe: /${project} -->`;
  const body = `${marker}\n${text}`;
  const existing = await findComment(pull, marker);
  if (existing) await request(pull, "PATCH", `comments/${existing.id}`, { body });
  else await request(pull, "POST", `${pull.number}/comments`, { body });
}

async function findComment(pull: PullRequest, marker: string): Promise<Comment | undefined> {
  for (let page = 1; ; page++) {
    const path = `${pull.number}/comments?per_page=${pageSize}&page=${page}`;
    const comments = (await request(pull, "GET", path)) as Comment[];
    // Match only a bot's comment, because a person could also post the marker.
    const found = comments.find(
      ({ body, user }) => body.startsWith(marker) && user?.type === "Bot",
    );
    if (found || comments.length < pageSize) return found;
  }
}

async function request(pull: PullRequest, method: string, path: string, content?: object) {
  const url = `${pull.repositoryUrl}/issues/${path}`;
  const response = await httpFetch(url, {
    method,
    headers: { authorization: `Bearer ${pull.token}`, accept: "application/vnd.github+json" },
    body: content && JSON.stringify(content),
  });
  if (response.ok) return response.json();
  throw new UserError(
    `${method} ${url} failed with HTTP ${response.status}. ` +
      "Check that GITHUB_TOKEN has the permission pull-requests: write.",
  );
}
