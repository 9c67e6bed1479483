/**
 * The requests that `phoebe ci` sends to GitHub.
 *
 * @see https://docs.github.com/en/rest
 */

import { httpFetch } from "../../lib/clients/net/http.ts";
import { UserError } from "../../lib/util/errors.ts";
import { readFromZip } from "./zip.ts";

const pageSize = 100;

/** A repository on GitHub. */
export interface Repository {
  /** Its API URL, such as `https://api.github.com/repos/owner/name`. */
  readonly url: string;
  readonly token: string;
}

/**
 * Returns the repository of the current workflow run.
 *
 * @throws {UserError} Outside of GitHub Actions, or without a token.
 */
export function currentRepository(): Repository {
  const { GITHUB_REPOSITORY: name, GITHUB_TOKEN: token } = process.env;
  const { GITHUB_API_URL: api = "https://api.github.com" } = process.env;
  if (name && token) return { url: `${api}/repos/${name}`, token };
  throw new UserError("This needs the variables GITHUB_REPOSITORY and GITHUB_TOKEN.");
}

/** Returns the page of the current workflow run. Undefined outside of GitHub Actions. */
export function runUrl(): string | undefined {
  const { GITHUB_SERVER_URL: server, GITHUB_REPOSITORY: name, GITHUB_RUN_ID: run } = process.env;
  return run && `${server}/${name}/actions/runs/${run}`;
}

/** A comment to post. */
interface NewComment {
  /** Identifies the comment that this one replaces. It is not shown. */
  readonly marker: string;
  readonly text: string;
  /** Whether to post nothing if there is no comment to replace. */
  readonly onlyReplaces?: boolean;
}

interface Comment {
  readonly id: number;
  readonly body: string;
  readonly user?: { readonly type?: string };
}

/** Updates a comment on the pull request with this number, or creates the comment. */
export async function postComment(
  repository: Repository,
  number: string,
  { marker, text, onlyReplaces }: NewComment,
): Promise<void> {
  const start = `<!-- ${marker} -->`;
  const body = `${start}\n${text}`;
  const comments = await list<Comment>(repository, `issues/${number}/comments`);
  // Match only a bot's comment, because a person could also post the marker.
  const existing = comments.find(
    (each) => each.body.startsWith(start) && each.user?.type === "Bot",
  );
  if (existing) await request(repository, "PATCH", `issues/comments/${existing.id}`, { body });
  else if (!onlyReplaces) await request(repository, "POST", `issues/${number}/comments`, { body });
}

interface PullRequest {
  readonly number: number;
  readonly merged_at: string | null;
  readonly head: { readonly sha: string };
  readonly base: {
    readonly ref: string;
    readonly repo: { readonly id: number; readonly default_branch: string };
  };
}

/**
 * Finds the pull request whose merge has brought a commit into the default branch. Anyone can open
 * another pull request with that commit, but cannot merge it.
 */
export async function findMergedPullRequest(
  repository: Repository,
  commit: string,
): Promise<PullRequest | undefined> {
  const pulls = await list<PullRequest>(repository, `commits/${commit}/pulls`);
  return pulls.find(({ merged_at, base }) => merged_at && base.ref === base.repo.default_branch);
}

interface WorkflowRun {
  readonly id: number;
  readonly head_repository: { readonly id: number } | null;
}

interface Artifact {
  readonly id: number;
  readonly expired: boolean;
}

/**
 * Downloads the newest `plan.json` of a pull request's last commit. Undefined if no preview has
 * saved one, so a later preview that fails does not unbind the run. The runs of forks are ignored:
 * a fork can open a pull request with the same commit, and upload anything.
 *
 * @param workflow - The file name of the workflow that previews pull requests.
 * @throws {UserError} If the plan has expired, or cannot be downloaded.
 */
export async function downloadPlan(
  repository: Repository,
  { number, head, base }: PullRequest,
  workflow: string,
): Promise<Buffer | undefined> {
  const runs = `actions/workflows/${encodeURIComponent(workflow)}/runs?event=pull_request&head_sha=${head.sha}`;
  const newestFirst = await list<WorkflowRun>(repository, runs, "workflow_runs");
  for (const run of newestFirst.filter((each) => each.head_repository?.id === base.repo.id)) {
    const previews = `actions/runs/${run.id}/artifacts?name=preview`;
    const artifacts = await list<Artifact>(repository, previews, "artifacts");
    for (const artifact of artifacts.toSorted((a, b) => b.id - a.id)) {
      if (artifact.expired) {
        throw new UserError(
          `The plan of pull request ${number} has expired. To run without it, start the workflow by hand.`,
        );
      }
      const response = await request(repository, "GET", `actions/artifacts/${artifact.id}/zip`);
      const plan = await readFromZip(Buffer.from(await response.arrayBuffer()), "plan.json");
      if (plan) return plan;
    }
  }
  return undefined;
}

/**
 * Returns the items of all pages of a list.
 *
 * @param key - The property that holds the items, if a page is an object.
 */
async function list<T>(repository: Repository, path: string, key?: string): Promise<T[]> {
  const all: T[] = [];
  for (let page = 1; ; page++) {
    const paged = `${path}${path.includes("?") ? "&" : "?"}per_page=${pageSize}&page=${page}`;
    const content = JSON.parse(await (await request(repository, "GET", paged)).text());
    const items: T[] = key ? content[key] : content;
    all.push(...items);
    if (items.length < pageSize) return all;
  }
}

async function request(repository: Repository, method: string, path: string, content?: object) {
  const url = `${repository.url}/${path}`;
  const response = await httpFetch(url, {
    method,
    headers: { authorization: `Bearer ${repository.token}`, accept: "application/vnd.github+json" },
    body: content && JSON.stringify(content),
  });
  if (response.ok) return response;
  const forPullRequests = `pull-requests: ${path.startsWith("issues/") ? "write" : "read"}`;
  const permission = path.startsWith("actions/") ? "actions: read" : forPullRequests;
  throw new UserError(
    `${method} ${url} failed with HTTP ${response.status}. ` +
      `Check that GITHUB_TOKEN has the permission ${permission}.`,
  );
}
