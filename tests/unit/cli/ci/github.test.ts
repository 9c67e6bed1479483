import { createServer, type ServerResponse } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as delay } from "node:timers/promises";
import { afterEach, describe, expect, test, vi } from "vitest";
import {
  currentRepository,
  findMergedPullRequest,
  postComment,
} from "../../../../cli/ci/github.ts";
import { UserError } from "../../../../lib/util/errors.ts";
import { listen } from "../../../support/proxies.ts";

vi.mock("node:timers/promises", () => ({ setTimeout: vi.fn() }));
afterEach(() => void vi.unstubAllEnvs().clearAllMocks());

type Answer = (response: ServerResponse, body?: object) => void;

const asJson = { "content-type": "application/json" };
const sends =
  (content: unknown): Answer =>
  (response) =>
    response.writeHead(200, asJson).end(JSON.stringify(content));
const fails =
  (status: number, headers = {}): Answer =>
  (response) =>
    response.writeHead(status, headers).end();

/** Serves GitHub's API. The requests of a method get its answers in order, and the last repeats. */
async function serve(answers: Record<string, Answer[]>): Promise<string[]> {
  const writes: string[] = [];
  const server = createServer(async (request, response) => {
    const { method = "", url = "" } = request;
    const queue = answers[method] ?? [sends({})];
    const answer = queue.length > 1 ? queue.shift() : queue[0];
    if (method === "GET") return answer?.(response);
    writes.push(`${method} ${url.replace("/repos/ada/home", "")}`);
    answer?.(response, (await json(request)) as object);
  });
  vi.stubEnv("GITHUB_API_URL", `http://127.0.0.1:${await listen(server)}`);
  vi.stubEnv("GITHUB_REPOSITORY", "ada/home").stubEnv("GITHUB_TOKEN", "a-token-for-tests");
  return writes;
}

const pull = { merged_at: "2026-01-01", base: { ref: "main", repo: { default_branch: "main" } } };
const findPull = () => findMergedPullRequest(currentRepository(), "abc");
const post = () => postComment(currentRepository(), "7", { marker: "talos", text: "text" });

test.each([
  ["replaces the project's earlier comment", "talos", "Bot", "PATCH /issues/comments/3"],
  ["leaves another project's comment", "other", "Bot", "POST /issues/7/comments"],
  ["leaves a person's comment", "talos", "User", "POST /issues/7/comments"],
])("a comment %s", async (_, marker, type, expected) => {
  const writes = await serve({
    GET: [sends([{ id: 3, body: `<!-- ${marker} -->`, user: { type } }])],
  });
  await post();
  expect(writes).toEqual([expected]);
});

test.each([
  ["application/json", ""],
  ["application/octet-stream", ""],
  ["text/html", "<p>Please log in"],
])("an answer of the type %s without a list is not an empty list", async (type, body) => {
  await serve({ GET: [(response) => response.setHeader("content-type", type).end(body)] });
  await expect(findPull()).rejects.toThrow("is not JSON");
});

test("the token does not follow a link to another server", async () => {
  const link = '<http://127.0.0.1:1/more>; rel="next"';
  await serve({ GET: [(response) => response.writeHead(200, { ...asJson, link }).end("[]")] });
  await expect(findPull()).rejects.toThrow("refers to http://127.0.0.1:1/more");
});

describe.each<[string, Answer]>([
  ["a 502", fails(502)],
  ["a 429", fails(429)],
  ["a 403 for a rate limit", fails(403, { "x-ratelimit-remaining": "0" })],
  ["a dropped connection", (response) => response.destroy()],
  [
    "half an answer",
    (response) => response.writeHead(200, asJson).write("[", () => response.destroy()),
  ],
])("after %s", (_, failure) => {
  test("a read is repeated", async () => {
    await serve({ GET: [failure, sends([pull])] });
    expect(await findPull()).toEqual(pull);
  });

  test("the last attempt's error does not blame the token", async () => {
    await serve({ GET: [failure] });
    const error = await findPull().catch((thrown) => thrown);
    expect(error).toBeInstanceOf(UserError);
    expect(error.message).toMatch(/commits\/abc\/pulls.* Try again later\.$/);
  });

  test("a comment that has not arrived is posted again", async () => {
    const writes = await serve({ GET: [sends([])], POST: [failure, sends({})] });
    await post();
    expect(writes).toHaveLength(2);
  });

  test("a comment that has arrived is not posted again, even with a person's token", async () => {
    const comments: object[] = [];
    const storesAndFails: Answer = (response, body) => {
      comments.push({ ...body, user: { type: "User" } });
      failure(response);
    };
    await serve({ GET: [sends(comments)], POST: [storesAndFails] });
    await post();
    expect(comments).toHaveLength(1);
  });
});

test("a retry waits as long as GitHub asks", async () => {
  await serve({ GET: [fails(403, { "retry-after": "60" }), sends([pull])] });
  await findPull();
  expect(delay).toHaveBeenCalledExactlyOnceWith(60_000);
});

test.each([
  ["a refusal", fails(403), "permission pull-requests: read"],
  ["a conflict, which Octokit would take for an empty list,", fails(409), "HTTP 409"],
  ["a rate limit of an hour", fails(429, { "retry-after": "3600" }), "Try again later"],
])("%s is final", async (_, failure, message) => {
  await serve({ GET: [failure, sends([pull])] });
  await expect(findPull()).rejects.toThrow(message);
});
