/** The commands that apply a merged pull request, with stand-ins for Pulumi, SOPS and GitHub. */
import { existsSync, globSync, readFileSync, writeFileSync } from "node:fs";
import { createServer, type ServerResponse } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { deflateRawSync } from "node:zlib";
import { describe, expect, test } from "vitest";
import { readFromZip } from "../../../../cli/ci/zip.ts";
import { pulumiShowingConfig, sopsEncrypting as sops } from "../../../support/fake-programs.ts";
import { git, project, stackFile } from "../../../support/project.ts";
import { listen } from "../../../support/proxies.ts";
import { cliProject } from "../phoebe.ts";

const takesSnapshot = 'echo "$PHOEBE_BACKUP_DIR" > ran; echo etcd > "$PHOEBE_BACKUP_DIR/a.db"';
const awaitsEmpty = 'while [ -s "$PHOEBE_BACKUP_DIR/a.db" ]; do /bin/sleep 0.1; done';
const readEncrypted = (root: string) => readFileSync(join(root, "out/snapshots/a.db.sops"), "utf8");

describe("the snapshots of ci up", () => {
  test.each<[string, (root: string) => string, Record<string, string>?]>([
    ["no place is set", () => ""],
    ["neither an absolute path nor a public key", () => "AGE-SECRET-KEY-1ABC"],
    ["not a folder that the job can write to", () => join(project(), "unmounted")],
    ["is in the checkout", (root) => join(root, "bin")],
    ["GitHub deletes", () => project(), { RUNNER_ENVIRONMENT: "github-hosted" }],
    ["SOPS cannot encrypt", () => "age1mistyped"],
  ])("Pulumi does not run, and the report says: %s", async (message, placeIn, env) => {
    const { root, run } = cliProject({}, { pulumi: takesSnapshot, sops: "exit 1" }, env);
    expect((await run("ci", "up", "out", "--snapshots", placeIn(root))).exitCode).toBe(1);
    expect(existsSync(join(root, "ran"))).toBe(false);
    const { stdout } = await run("ci", "report", "out");
    expect(stdout).toMatch(new RegExp(`^### ❌.*Nothing was changed.*${message}`, "s"));
    expect(stdout).not.toContain("SECRET-KEY");
  });

  test("cannot go among the results", async () => {
    const [{ run }, results] = [cliProject(), project()];
    const { stderr } = await run("ci", "up", results, "--snapshots", results);
    expect(stderr).toContain("among the results");
  });

  test("go straight into a folder", async () => {
    const [{ root, run }, folder] = [cliProject({}, { pulumi: takesSnapshot }), project()];
    expect((await run("ci", "up", "out", "--snapshots", folder)).exitCode).toBe(0);
    expect(existsSync(join(folder, "a.db"))).toBe(true);
    expect(globSync("out/**/*.*", { cwd: root })).toEqual(["out/up.json"]);
  });

  test.each([
    ["after a failure", "exit 1"],
    ["while Pulumi runs, and not again once they are empty", awaitsEmpty],
  ])("are encrypted for a key %s, and no plaintext stays", async (_, then) => {
    const { root, run } = cliProject({}, { pulumi: `${takesSnapshot}; ${then}`, sops });
    await run("ci", "up", "out", "--snapshots", "age1key");
    expect(globSync("out/snapshots/*", { cwd: root })).toEqual(["out/snapshots/a.db.sops"]);
    expect(readEncrypted(root)).toBe("age1key: etcd\n");
    expect(existsSync(readFileSync(join(root, "ran"), "utf8").trim())).toBe(false);
  });

  test.each(["INT", "TERM"])("are kept, and leave no plaintext, after SIG%s", async (signal) => {
    const pulumi = `${takesSnapshot}; kill -${signal} $PPID; exec /bin/sleep 60`;
    const { root, run } = cliProject({}, { pulumi, sops });
    expect((await run("ci", "up", "out", "--snapshots", "age1key")).exitCode).not.toBe(0);
    expect(globSync("out/snapshots/*", { cwd: root })).toEqual(["out/snapshots/a.db.sops"]);
    expect(readEncrypted(root)).toBe("age1key: etcd\n");
    expect(existsSync(readFileSync(join(root, "ran"), "utf8").trim())).toBe(false);
  });

  test("wait in the folder that GitHub empties, and once encrypted leave no plaintext after SIGKILL", async () => {
    const RUNNER_TEMP = project();
    const pulumi = `${takesSnapshot}; ${awaitsEmpty}; kill -9 $PPID`;
    const { root, run } = cliProject({}, { pulumi, sops }, { RUNNER_TEMP });
    await run("ci", "up", "out", "--snapshots", "age1key");
    const left = globSync(join(RUNNER_TEMP, "*/a.db"));
    expect(left.map((file) => readFileSync(file, "utf8"))).toEqual([""]);
    expect(readEncrypted(root)).toBe("age1key: etcd\n");
  });

  test("fail the job if they cannot be encrypted", async () => {
    const tools = { pulumi: takesSnapshot, sops: `[ -e ran ] && exit 1; ${sops}` };
    const { run } = cliProject({}, tools);
    expect((await run("ci", "up", "out", "--snapshots", "age1key")).exitCode).toBe(1);
    expect((await run("ci", "report", "out")).stdout).toContain("snapshot of this run is lost");
  });
});

test("ci up keeps an encrypted setting out of the job's log", async () => {
  const config = { "phoebe:endpoint": { value: "https://hidden.example:6443", secret: true } };
  const pulumi = `
    if [ "$1" = up ]; then echo "out: hidden.example"; echo "error: hidden.example" >&2; exit; fi
    ${pulumiShowingConfig(JSON.stringify(config))}`;
  const files = { "Pulumi.home.yaml": stackFile({ endpoint: { secure: "v1:a:b" } }) };
  const { run } = cliProject(files, { pulumi });
  const { stdout } = await run("ci", "up", "out", "--stack", "home", "--snapshots", project());
  expect(stdout.split("\n").sort()).toEqual(["error: (redacted)", "out: (redacted)"]);
});

test("ci up runs Pulumi on its stack, with a preview, and without the stack's outputs", async () => {
  const { run } = cliProject({}, { pulumi: 'echo "$*"' });
  const { stdout } = await run("ci", "up", "out", "--stack", "home", "--snapshots", project());
  expect(stdout).toBe("up --yes --non-interactive --color=never --suppress-outputs --stack=home");
});

describe("the report of ci up", () => {
  test("hides a credential that an error quotes", async () => {
    const failingSops = 'echo "cannot use $SOPS_AGE_KEY" >&2; exit 1';
    const { root, run } = cliProject({}, { sops: failingSops }, { SOPS_AGE_KEY: "AGE-SECRET-1" });
    await run("ci", "up", "out", "--snapshots", "age1key");
    expect(readFileSync(join(root, "out/up.txt"), "utf8")).toContain("cannot use (redacted)");
  });

  async function reportOn(pulumi: string) {
    const { run } = cliProject({}, { pulumi });
    const { stdout: log } = await run("ci", "up", "out", "--snapshots", project());
    return { log, report: (await run("ci", "report", "out")).stdout };
  }

  test("leaves out what Pulumi prints, which no filter for the stack's secrets has seen", async () => {
    const { log, report } = await reportOn("echo 'provider: hunter2'; exit 1");
    expect(log).toContain("hunter2");
    expect(report).toMatch(/^### ❌ pulumi up has stopped/);
    expect(report).not.toContain("hunter2");
  });

  test.each([0, 1])("says that no plan has bound a run with the exit code %i", async (code) => {
    expect((await reportOn(`exit ${code}`)).report).toContain(
      "The run was not limited to a saved plan.",
    );
  });

  test("lets the cluster's text become neither Markdown nor a workflow command", async () => {
    const print = "printf '`````\\n# heading\\n::error::x\\n'";
    const { log, report } = await reportOn(`${print}; ${print} > "$PHOEBE_SAVE_ENDING"; exit 1`);
    expect(report).toContain("\n````\n```\n# heading\n\\u003a:error::x\n````\n");
    expect(log).not.toContain("::error");
  });

  test("does not show an earlier success for a job that was killed", async () => {
    const files = { "out/up.json": '{"status":"passed"}', "out/up.txt": "3 of 3 nodes done" };
    const { run } = cliProject(files, { pulumi: "kill -9 $PPID" });
    await run("ci", "up", "out", "--snapshots", project());
    const { stdout } = await run("ci", "report", "out");
    expect(stdout).toMatch(/^### ❌ The job did not finish/);
    expect(stdout).not.toContain("nodes done");
  });
});

/**
 * Builds a ZIP archive as GitHub does: as a stream, so only the central directory has sizes.
 *
 * @param declaredSize - The size that the archive claims for each file, instead of the true size.
 */
function zipOf(files: Record<string, string>, declaredSize?: number): Buffer {
  let [content, directory] = [Buffer.alloc(0), Buffer.alloc(0)];
  for (const [name, data] of Object.entries(files)) {
    const [header, entry, packed] = [Buffer.alloc(30), Buffer.alloc(46), deflateRawSync(data)];
    header.write("PK\x03\x04");
    header.writeUInt16LE(name.length, 26);
    entry.write("PK\x01\x02");
    entry.writeUInt16LE(8, 10);
    entry.writeUInt32LE(packed.length, 20);
    entry.writeUInt32LE(declaredSize ?? Buffer.byteLength(data), 24);
    entry.writeUInt16LE(name.length, 28);
    entry.writeUInt32LE(content.length, 42);
    content = Buffer.concat([content, header, Buffer.from(name), packed]);
    directory = Buffer.concat([directory, entry, Buffer.from(name)]);
  }
  const end = Buffer.concat([Buffer.from("PK\x05\x06"), Buffer.alloc(18)]);
  end.writeUInt16LE(Object.keys(files).length, 10);
  end.writeUInt32LE(content.length, 16);
  return Buffer.concat([content, directory, end]);
}

test.each([
  ["is no archive", Buffer.from("<html>")],
  ["is cut off", zipOf({ "plan.json": "{}" }).subarray(0, -10)],
  ["expands without bounds", zipOf({ "plan.json": " ".repeat(2 ** 25 + 1) })],
  ["understates a file's size", zipOf({ "plan.json": " ".repeat(2 ** 25 + 1) }, 2)],
])("an artifact that %s does not count as one without a plan", async (_, zip) => {
  await expect(readFromZip(zip, "plan.json")).rejects.toThrow("Cannot read plan.json");
});

/** Sends an archive or a page of a list, with the headers and the count that GitHub adds. */
function sendAnswer(response: ServerResponse, answer: unknown, nextPage: string | false) {
  if (Buffer.isBuffer(answer)) return response.setHeader("content-type", "zip").end(answer);
  if (nextPage) response.setHeader("link", `<${nextPage}>; rel="next"`);
  const page = Array.isArray(answer) ? answer : { total_count: 1, ...(answer as object) };
  return response.setHeader("content-type", "application/json").end(JSON.stringify(page));
}

/**
 * Creates a repository, and serves its API.
 *
 * @param answers - By the path below the repository's URL. `HEAD` stands for the first commit.
 */
async function onGitHub(answers: Record<string, unknown>, files: Record<string, string> = {}) {
  const writes: string[] = [];
  let head = "";
  const server = createServer(async (request, response) => {
    if (!request.headers.authorization?.endsWith(" a-token-for-tests"))
      return response.writeHead(401).end();
    const url = new URL(request.url ?? "", "http://github");
    const path = url.pathname.replace("/repos/ada/home/", "").replace(head, "HEAD");
    if (request.method !== "GET") {
      writes.push(`${request.method} ${path} ${JSON.parse(await text(request)).body}`);
      return response.end("{}");
    }
    const page = url.searchParams.get("page") ?? "1";
    const answer = answers[page === "1" ? path : `${path} page ${page}`];
    if (answer === undefined) return response.writeHead(403).end();
    const hasMore = `${path} page ${Number(page) + 1}` in answers;
    const next = `http://${request.headers.host}${url.pathname}?page=${Number(page) + 1}`;
    return sendAnswer(response, answer, hasMore && next);
  });
  const env = {
    GITHUB_API_URL: `http://127.0.0.1:${await listen(server)}`,
    GITHUB_REPOSITORY: "ada/home",
    GITHUB_TOKEN: "a-token-for-tests",
  };
  const { root, runIn } = cliProject({ "talos/Pulumi.yaml": "name: a\n", ...files }, {}, env);
  const commit = () => {
    git(root, "add", ".");
    git(root, "-c", "user.name=Ada", "-c", "user.email=ada@example.com", "commit", "-m", "Edit");
  };
  git(root, "init");
  commit();
  head = git(root, "rev-parse", "HEAD").trim();
  // A later commit outside of the project does not decide which pull request is applied.
  writeFileSync(join(root, "README.md"), "");
  commit();
  return { writes, head, run: (...args: string[]) => runIn(join(root, "talos"), ...args) };
}

describe("ci merged", () => {
  const base = { ref: "main", repo: { id: 1, default_branch: "main" } };
  const pull = { number: 7, merged_at: "2026-01-01T00:00:00Z", head: { sha: "abc" }, base };
  const runs = "actions/workflows/phoebe.yaml/runs";
  const [own, fork] = [10, 11].map((id, index) => ({
    id,
    status: "completed",
    head_repository: { id: index + 1 },
  }));
  const previewed = {
    "commits/HEAD/pulls": [pull],
    [runs]: { workflow_runs: [own] },
    "actions/runs/10/artifacts": { artifacts: [{ id: 20, expired: false }] },
    "actions/artifacts/20/zip": zipOf({ "preview.txt": "", "plan.json": "the plan" }),
    "actions/runs/11/artifacts": { artifacts: [{ id: 21, expired: false }] },
    "actions/artifacts/21/zip": zipOf({ "plan.json": "a fork's plan" }),
  };

  async function merged(changes: Record<string, unknown>, workflow = "phoebe.yaml") {
    const { run } = await onGitHub({ ...previewed, ...changes });
    const { stdout, stderr, exitCode } = await run("ci", "merged", "o", "--workflow", workflow);
    const outputs = stdout.replace(/(?<=^plan=).*/m, (file) => readFileSync(file, "utf8"));
    return { outputs, stderr, exitCode, report: () => run("ci", "report", "o") };
  }

  const [withPlan, withoutPlan] = ["pull-request=7\nplan=the plan", "pull-request=7"];
  test.each<[string, Record<string, unknown>, string]>([
    ["finds the pull request and its plan", {}, withPlan],
    ["finds nothing for a direct push", { "commits/HEAD/pulls": [] }, ""],
    [
      "ignores pull requests that are open, or were merged elsewhere",
      {
        "commits/HEAD/pulls": [
          { ...pull, number: 9, merged_at: null },
          { ...pull, number: 8, base: { ...base, ref: "other" } },
          pull,
        ],
      },
      withPlan,
    ],
    [
      "takes no plan from a fork's run",
      {
        "commits/HEAD/pulls": [{ ...pull, head: { sha: "abc", repo: { id: 2 } } }],
        [runs]: { workflow_runs: [{ ...fork, status: "queued" }] },
      },
      withoutPlan,
    ],
    [
      "finds the plan behind a page of a fork's runs",
      {
        [runs]: { workflow_runs: Array(100).fill(fork) },
        [`${runs} page 2`]: { workflow_runs: [own] },
      },
      withPlan,
    ],
    [
      "keeps the plan if a later preview of the same commit has saved none",
      {
        [runs]: { workflow_runs: [{ ...own, id: 11 }, own] },
        "actions/artifacts/21/zip": zipOf({ "preview.txt": "" }),
      },
      withPlan,
    ],
    [
      "keeps the plan if a later attempt of its run has saved none",
      {
        "actions/runs/10/artifacts": { artifacts: [{ id: 20 }, { id: 21 }] },
        "actions/artifacts/21/zip": zipOf({ "preview.txt": "" }),
      },
      withPlan,
    ],
    [
      "finds no plan if the preview has not run",
      { "actions/runs/10/artifacts": { artifacts: [] } },
      withoutPlan,
    ],
  ])("%s", async (_, changes, outputs) => {
    expect(await merged(changes)).toMatchObject({ outputs, exitCode: 0 });
  });

  test("hides a credential that its error quotes", async () => {
    const { report } = await merged({}, "a-token-for-tests");
    const { stdout, cwd } = await report();
    expect(stdout).toContain("(redacted)");
    expect(readFileSync(join(cwd, "o/up.txt"), "utf8")).not.toContain("a-token-for-tests");
  });

  test("finds the pull request in a repository that previews nothing", async () => {
    const result = await merged({ [runs]: undefined }, "");
    expect(result).toMatchObject({ outputs: withoutPlan, exitCode: 0 });
  });

  test.each([
    ["has expired", { "actions/runs/10/artifacts": { artifacts: [{ id: 20, expired: true }] } }],
    [
      "has not finished",
      {
        [runs]: { workflow_runs: [{ ...own, status: "waiting" }] },
        "actions/runs/10/artifacts": { artifacts: [] },
      },
    ],
    ["has expired, or its checks have never run", { [runs]: { workflow_runs: [] } }],
    ["actions: read", { [runs]: undefined }],
  ])("fails instead of dropping a plan that it cannot get: %s", async (message, changes) => {
    const stderr = expect.stringContaining(message);
    const result = await merged(changes);
    expect(result).toMatchObject({ outputs: withoutPlan, stderr, exitCode: 1 });
    expect((await result.report()).stdout).toMatch(
      new RegExp(`^### ❌.*Nothing was changed.*${message}`, "s"),
    );
  });
});

const commentOf = (marker: string) => ({
  id: 3,
  body: `<!-- ${marker} -->`,
  user: { type: "Bot" },
});

test.each([
  [
    "posts a halt beside the preview's comment",
    "failed",
    "phoebe: /talos/",
    [/^POST issues.7.*❌/s],
  ],
  ["posts no success", "passed", "phoebe: /talos/", []],
  ["replaces a halt with a success", "passed", "phoebe up: /talos/", [/^PATCH \S+\/3 .*✅/s]],
])("ci report %s", async (_, status, marker, expected) => {
  const files = { ".gitignore": "out/\n", "talos/out/up.json": JSON.stringify({ status }) };
  const { run, writes } = await onGitHub({ "issues/7/comments": [commentOf(marker)] }, files);
  expect((await run("ci", "report", "out", "--pull-request", "7")).exitCode).toBe(0);
  expect(writes).toEqual(expected.map((pattern) => expect.stringMatching(pattern)));
});

test.each([
  ["staging", "passed", []],
  ["staging", "failed", [/^POST .*phoebe up: \/talos\/ staging -->\n### ❌ staging: /s]],
  ["production", "passed", [/^PATCH \S+\/3 .*### ✅ production: Applied/s]],
])("only its own stack replaces production's halt: %s has %s", async (stack, status, expected) => {
  const files = { ".gitignore": "out/\n", "talos/out/up.json": JSON.stringify({ status, stack }) };
  const comments = [commentOf("phoebe up: /talos/ production"), commentOf("phoebe up: /talos/")];
  const { run, writes } = await onGitHub({ "issues/7/comments": comments }, files);
  await run("ci", "report", "out", "--pull-request", "7");
  expect(writes).toEqual(expected.map((pattern) => expect.stringMatching(pattern)));
});

test("ci merged downloads the plan of one of several stacks", async () => {
  const repo = { id: 1, default_branch: "main" };
  const pull = { number: 7, merged_at: "x", head: { sha: "a" }, base: { ref: "main", repo } };
  const { run } = await onGitHub({
    "commits/HEAD/pulls": [pull],
    "actions/workflows/w/runs": { workflow_runs: [{ id: 10, head_repository: repo }] },
    "actions/runs/10/artifacts": { artifacts: [{ id: 20 }] },
    "actions/artifacts/20/zip": zipOf({ "stacks/a/plan.json": "a", "stacks/b/plan.json": "b" }),
  });
  const { cwd } = await run("ci", "merged", "o", "--workflow", "w", "--stack", "b");
  expect(readFileSync(join(cwd, "o/plan.json"), "utf8")).toBe("b");
});

test.each([
  ["window", "", 0, "⏳"],
  ["leader", "waiting", 0, "⏳"],
  ["leader", "failed", 1, "❌"],
])("ci up that stops for its %s, after %j, exits with %i", async (cause, after, exitCode, icon) => {
  const { run } = cliProject(
    {},
    {
      pulumi: `printf ${cause} > "$PHOEBE_SAVE_ENDING.waits"; printf 'Diagnostics:\\ntrace\\n'; exit 1`,
    },
  );
  const result = await run("ci", "up", "out", "--snapshots", project(), "--after", after);
  expect(result.exitCode).toBe(exitCode);
  expect(String(result.stdout).includes("trace")).toBe(exitCode !== 0);
  expect((await run("ci", "report", "out")).stdout).toContain(`### ${icon}`);
});

test.each([
  [0, 0, "⏳"],
  [1, 1, "❌"],
])(
  "if Pulumi leaves work for later and exits with %i, ci up does with %i",
  async (ofPulumi, exitCode, icon) => {
    const pulumi = `printf later > "$PHOEBE_SAVE_ENDING.waits"; exit ${ofPulumi}`;
    const { run } = cliProject({}, { pulumi });
    expect((await run("ci", "up", "out", "--snapshots", project())).exitCode).toBe(exitCode);
    expect((await run("ci", "report", "out")).stdout).toContain(`### ${icon}`);
  },
);

test.each([
  ["waiting", "the same", ""],
  ["failed", "the same", "due=false"],
  ["passed", "an older", ""],
])(
  "a scheduled job after one that has ended as %s at %s commit prints %j",
  async (status, age, expected) => {
    const workflow_run = { repository_id: 1, head_repository_id: 1, head_branch: "" };
    const ofFork = { id: 21, workflow_run: { ...workflow_run, head_repository_id: 2 } };
    const answers: Record<string, unknown> = {
      "commits/HEAD/pulls": [],
      "actions/artifacts": { artifacts: [ofFork, { id: 20, workflow_run }] },
    };
    const { run, head } = await onGitHub(answers);
    const commit = age === "the same" ? head : "0".repeat(40);
    answers["actions/artifacts/20/zip"] = zipOf({ "up.json": JSON.stringify({ status, commit }) });
    expect(await run("ci", "merged", "o", "--resume", "a")).toMatchObject({
      stdout: expected,
      exitCode: 0,
    });
  },
);
