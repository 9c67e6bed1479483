/**
 * The requests that `phoebe ci` sends to GitHub.
 *
 * @see https://docs.github.com/en/rest
 */

import { Octokit } from "@octokit/core";
import { paginateRest } from "@octokit/plugin-paginate-rest";
import { httpFetch } from "../../lib/clients/net/http.ts";
import { isTemporaryStatus, TransferError, withRetries } from "../../lib/clients/net/retry.ts";
import { UserError } from "../../lib/util/errors.ts";
import { readFromZip } from "./zip.ts";

const Client = Octokit.plugin(paginateRest);
const root = "/repos/{owner}/{repo}";
const largePages = { per_page: 100 };

/** A repository on GitHub. */
export interface Repository {
  readonly api: InstanceType<typeof Client>;
  readonly name: { readonly owner: string; readonly repo: string };
}

/**
 * Returns the repository of the current workflow run. A failed request throws a `UserError`.
 *
 * @throws {UserError} Outside of GitHub Actions, or without a token.
 */
export function currentRepository(): Repository {
  const { GITHUB_REPOSITORY: name = "", GITHUB_TOKEN: auth } = process.env;
  const { GITHUB_API_URL: baseUrl = "https://api.github.com" } = process.env;
  const [owner, repo] = name.split("/");
  if (!owner || !repo || !auth)
    throw new UserError("This needs the variables GITHUB_REPOSITORY and GITHUB_TOKEN.");

  const api = new Client({ baseUrl, auth, request: { fetch: fetchWholeResponse } });
  api.hook.wrap("request", (send, options) => {
    const request = api.request.endpoint(options);
    // The URL of a further page comes from an answer, and must not take the token elsewhere.
    if (new URL(request.url).origin !== new URL(baseUrl).origin)
      throw new UserError(`GitHub's API refers to ${request.url}, which is not at ${baseUrl}.`);
    const sendOnce = async () => {
      const response = await Promise.resolve(send(options)).catch((error: RequestFailure) => {
        throw explainFailedRequest(error, request);
      });
      // Octokit would take an empty answer for an empty list.
      const isList = options.method === "GET" && !request.url.endsWith("/zip");
      if (isList && ![Object, Array].includes(response.data?.constructor))
        throw new TransferError(`The answer to ${request.url} is not JSON. Try again later.`);
      return response;
    };
    // A POST may take effect although it fails, so only its caller can repeat it.
    return options.method === "POST" ? sendOnce() : withRetries(sendOnce);
  });
  return { api, name: { owner, repo } };
}

/**
 * Fetches a response, and fails unless its whole body arrives. Octokit would take a list that is cut
 * off for an empty one, and the run would then go ahead without its saved plan.
 */
async function fetchWholeResponse(url: string, init: RequestInit): Promise<Response> {
  const response = await httpFetch(url, init);
  const whole = new Response(response.body && (await response.arrayBuffer()), response);
  return Object.defineProperty(whole, "url", { value: response.url });
}

/** Octokit's error. It has no response if the connection has failed. */
interface RequestFailure extends Error {
  readonly response?: { readonly status: number; readonly headers: Record<string, string> };
}

function explainFailedRequest(
  { message, cause, response }: RequestFailure,
  { method, url }: { method: string; url: string },
): UserError {
  if (cause instanceof UserError) return cause;
  if (!response) return new TransferError(`${method} ${url} failed: ${message}. Try again later.`);

  const { status, headers } = response;
  const failure = `${method} ${url} failed with HTTP ${status}.`;
  // GitHub also reports its rate limits with the status 403.
  const retryAfterMs = Number(headers["retry-after"]) * 1000 || 0;
  if (isTemporaryStatus(status) || retryAfterMs > 0 || headers["x-ratelimit-remaining"] === "0")
    return new TransferError(`${failure} Try again later.`, retryAfterMs);
  if (![401, 403, 404].includes(status)) return new UserError(`${failure} ${message}`);

  const forPullRequests = `pull-requests: ${url.includes("/issues/") ? "write" : "read"}`;
  const permission = url.includes("/actions/") ? "actions: read" : forPullRequests;
  return new UserError(`${failure} Check that GITHUB_TOKEN has the permission ${permission}.`);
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

/** Updates a comment on the pull request with this number, or creates the comment. */
export async function postComment(
  { api, name }: Repository,
  number: string,
  { marker, text, onlyReplaces }: NewComment,
): Promise<void> {
  const start = `<!-- ${marker} -->`;
  const body = `${start}\n${text}`;
  const issue = { ...name, issue_number: Number(number) };
  const comments = `${root}/issues/{issue_number}/comments` as const;
  const list = () => api.paginate(`GET ${comments}`, { ...issue, ...largePages });
  // Match only a bot's comment, because a person could also post the marker.
  const existing = (await list()).find(
    (each) => each.body?.startsWith(start) && each.user?.type === "Bot",
  );
  if (existing)
    await api.request(`PATCH ${root}/issues/comments/${existing.id}`, { ...name, body });
  if (existing || onlyReplaces) return;

  let mayExist = false;
  await withRetries(async () => {
    if (mayExist && (await list()).some((each) => each.body?.trim() === body.trim())) return;
    mayExist = true;
    await api.request(`POST ${comments}`, { ...issue, body });
  });
}

type PullRequest = NonNullable<Awaited<ReturnType<typeof findMergedPullRequest>>>;

/**
 * Finds the pull request whose merge has brought a commit into the default branch. Anyone can open
 * another pull request with that commit, but cannot merge it.
 */
export async function findMergedPullRequest({ api, name }: Repository, commit: string) {
  const query = { ...name, ...largePages, commit_sha: commit };
  const pulls = await api.paginate(`GET ${root}/commits/{commit_sha}/pulls`, query);
  return pulls.find(({ merged_at, base }) => merged_at && base.ref === base.repo.default_branch);
}

/**
 * Downloads the newest `plan.json` of a pull request's last commit. Undefined if no preview has
 * saved one, so a later preview that fails does not unbind the run. The runs of forks are ignored:
 * a fork can open a pull request with the same commit, and upload anything.
 *
 * @param workflow - The file name of the workflow that previews pull requests.
 * @param stack - Selects one of several stacks that the workflow previews.
 * @throws {UserError} If the plan has expired, cannot be downloaded, or may still be saved.
 */
export async function downloadPlan(
  { api, name }: Repository,
  { number, head, base }: PullRequest,
  workflow: string,
  stack?: string,
): Promise<Buffer | undefined> {
  const expired = new UserError(
    `The plan of pull request ${number} has expired, or its checks have never run. ` +
      "To run without a plan, start the workflow by hand.",
  );
  const query = { ...name, ...largePages };
  const runs = { ...query, workflow_id: workflow, event: "pull_request", head_sha: head.sha };
  const newestFirst = await api.paginate(`GET ${root}/actions/workflows/{workflow_id}/runs`, runs);
  const own = newestFirst.filter((each) => each.head_repository?.id === base.repo.id);
  // GitHub deletes a run together with its artifacts. Only a fork's pull request never has one.
  const isFromFork = head.repo !== undefined && head.repo?.id !== base.repo.id;
  if (own.length === 0 && !isFromFork) throw expired;
  const [artifactName, path] = stack
    ? [`preview-${stack.replaceAll(".", "_")}`, `stacks/${stack}/plan.json`]
    : ["preview", "plan.json"];
  for (const run of own) {
    const previews = { ...query, run_id: Number(run.id), name: artifactName };
    const artifacts = await api.paginate(`GET ${root}/actions/runs/{run_id}/artifacts`, previews);
    for (const artifact of artifacts.toSorted((a, b) => b.id - a.id)) {
      if (artifact.expired) throw expired;
      const plan = await downloadFile({ api, name }, artifact.id, path);
      if (plan) return plan;
    }
  }
  // Waiting is no option: the preview may need a reviewer, or the runner that this job occupies.
  if (own.some(({ status }) => status !== "completed")) {
    throw new UserError(
      `The preview of pull request ${number} has not finished. Run this job again once it has. ` +
        "To run without a plan, start the workflow by hand.",
    );
  }
  return undefined;
}

/** Downloads a file of the newest artifact with this name that a run on a branch has uploaded. */
export async function downloadNewest(
  repository: Repository,
  { artifact, branch, path }: Record<"artifact" | "branch" | "path", string>,
): Promise<Buffer | undefined> {
  const query = { ...repository.name, ...largePages, name: artifact };
  const all = await repository.api.paginate(`GET ${root}/actions/artifacts`, query);
  // A fork's branch can have the same name.
  const [newest] = all
    .filter(({ workflow_run: run }) => run && run.head_repository_id === run.repository_id)
    .filter(({ expired, workflow_run: run }) => !expired && run?.head_branch === branch)
    .sort((a, b) => b.id - a.id);
  return newest && downloadFile(repository, newest.id, path);
}

async function downloadFile({ api, name }: Repository, artifactId: number, path: string) {
  const { data } = await api.request(`GET ${root}/actions/artifacts/${artifactId}/zip`, name);
  return readFromZip(Buffer.from(data), path);
}
