/**
 * A rollout's log, the progress that it publishes in a Lease, and how `phoebe status --watch` shows
 * that progress.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";
import { followReports } from "../../../../cli/status/watch.ts";
import { formatScreen, type WatchFrame } from "../../../../cli/status/watch-table.ts";
import type { RequestOptions } from "../../../../lib/clients/kubernetes/client.ts";
import type { Context } from "../../../../lib/rollout/model/context.ts";
import { trackNode } from "../../../../lib/rollout/model/events.ts";
import { formatActivity } from "../../../../lib/rollout/progress/format.ts";
import { progressAnnotation } from "../../../../lib/rollout/progress/publish.ts";
import { withProgress } from "../../../../lib/rollout/progress/run.ts";
import { limitOutput } from "../../../../lib/steps/output-limit.ts";
import { ClientError, UserError } from "../../../../lib/util/errors.ts";

let root: string;
let lease: unknown;
let printed: string[];
const writeLease = vi.fn(async (_path: string, { body }: RequestOptions) => {
  lease = body;
});

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "progress-"));
  lease = undefined;
  printed = [];
  writeLease.mockReset();
  vi.useFakeTimers();
});

afterEach(() => {
  vi.useRealTimers();
  rmSync(root, { recursive: true });
});

const forever = () => new Promise<never>(() => {});
const advance = (seconds: number) => vi.advanceTimersByTimeAsync(seconds * 1000);

/** Returns a rollout context whose fake API server stores only the progress Lease. */
function createContext(clockOffsetSeconds = 0): Context {
  const sleep = (seconds: number, signal: AbortSignal) =>
    new Promise((resolve) => {
      setTimeout(resolve, signal.aborted ? 0 : seconds * 1000);
      signal.addEventListener("abort", resolve);
    });
  return {
    cluster: { name: "home", controlPlane: [{ address: "192.0.2.1" }] },
    thisProcess: { name: "ada@laptop" },
    kubernetes: () => ({ get: async () => "ok", find: async () => lease, request: writeLease }),
    clock: { now: () => Date.now() / 1000 + clockOffsetSeconds, sleep },
    signal: new AbortController().signal,
    log: (line: string) => printed.push(line),
  } as unknown as Context;
}

/** Starts a command that works on w1, and lets half a second pass. */
async function start(work: (context: Context) => Promise<unknown>, command = "phoebe reboot") {
  const run: { result?: unknown } = {};
  const settle = (result: unknown) => Object.assign(run, { result });
  withProgress(createContext(), { command, hostnames: ["w1"], root }, (context) =>
    trackNode(context, "w1", (tracked) => {
      tracked.report({ type: "phase", phase: "pulling" });
      return work(tracked);
    }),
  ).then(settle, settle);
  await advance(0.5);
  return run;
}

async function readProgress(reports = followReports(createContext())) {
  await reports.refresh();
  return reports.current().rollout;
}

test("a command cancelled at its prompt publishes nothing, and offers no resume", async () => {
  const declined = withProgress(
    createContext(),
    { command: "phoebe reset", hostnames: ["w1"], root },
    (context) => {
      context.report({ type: "waiting" });
      return trackNode(context, "w1", () => Promise.reject(new UserError("Cancelled.")));
    },
  );
  await expect(declined).rejects.toThrow("Cancelled.");
  expect([lease, printed]).toEqual([undefined, []]);
});

describe("the summary", () => {
  test("does not list a removed node as cordoned", async () => {
    await start(async ({ report }) => {
      report({ type: "cordon", cordoned: true });
      report({ type: "changed", change: { type: "remove" } });
    });
    expect(printed.join()).toMatch(/w1 +done .*removed\nLog/);
  });

  test("suggests a command that resumes the remaining nodes, on the same stack", async () => {
    const resume = (hostnames: string[]) => `phoebe reboot ${hostnames.join(" ")}`;
    const run = { command: "phoebe reboot", hostnames: ["w1", "w2"], resume, stack: "test", root };
    await withProgress(createContext(), run, (context) => trackNode(context, "w1", async () => {}));
    expect(printed.join()).toContain("run phoebe reboot w2 --stack test again");
  });
});

describe("the log", () => {
  const readLog = () => readFileSync(join(root, printed.join().split("Log: ")[1] ?? ""), "utf8");

  test("has a timestamp on each line, and ends with the summary", async () => {
    await start(() => Promise.reject(new UserError("first\nsecond")));
    expect(readLog()).toMatch(/^(\d{4}-\S+Z .*\n)+$/);
    expect(readLog()).toMatch(/second\n.*Summary.*\n.*w1 +failed.*\n.*run phoebe reboot again.\n$/);
  });

  test("does not quote an unexpected error, which may contain secrets", async () => {
    await start(async () => JSON.parse("hunter2"));
    expect(readLog()).toContain("Unexpected error");
    expect(readLog() + JSON.stringify(lease)).not.toContain("hunter2");
  });

  test("does not fail the run if it cannot be written", async () => {
    writeFileSync(join(root, ".phoebe"), "");
    expect(await start(async () => "ok")).toEqual({ result: "ok" });
    expect(printed.join()).toContain("Log: could not be written");
  });
});

describe("published progress", () => {
  test.each([
    ["fails", () => Promise.reject(new ClientError("unavailable", "down"))],
    ["hangs", forever],
  ])("delays a run by at most half a second if the API %s", async (_, request) => {
    writeLease.mockImplementation(request);
    expect(await start(async () => "ok")).toEqual({ result: "ok" });
  });

  test("stays finished after the run", async () => {
    await start(async () => {});
    await advance(3600);
    expect(await readProgress()).toMatchObject({ state: "finished", nodes: [{ outcome: "done" }] });
  });

  test.each([0, 600, -600])("goes stale when updates stop (clock offset: %i s)", async (offset) => {
    const reports = followReports(createContext(offset));
    await start(forever);
    await readProgress(reports);
    await advance(10);
    expect((await readProgress(reports))?.state).toBe("running");

    writeLease.mockImplementation(forever);
    await advance(16);
    expect((await readProgress(reports))?.state).toBe("stale");
    expect((await readProgress(followReports(createContext(offset))))?.state).toBe("stale");
  });

  test("is not replaced by a concurrent run", async () => {
    await start(forever, "first");
    await start(forever, "second");
    await advance(2.1);
    expect((await readProgress())?.command).toBe("first");
  });

  test("is ignored if it is malformed", async () => {
    lease = { metadata: { annotations: { [progressAnnotation]: '{"nodes":1}' } } };
    expect(await readProgress()).toBeUndefined();
  });
});

describe("the watch table", () => {
  async function screenOf(nodeCount: number): Promise<string[]> {
    const wait = {
      condition: "healthy storage",
      reason: `\x1b[2J${"volume ".repeat(20)}left`,
      topic: "storage",
    };
    await start((context) => {
      context.report({ type: "waiting", wait });
      return forever();
    });
    await advance(5);
    const nodes: WatchFrame["nodes"] = Array.from({ length: nodeCount }, (_, index) => ({
      hostname: `w${nodeCount - index}`,
      state: "configured",
      kubernetes: "Ready",
      talosVersion: "v1.14.1",
      declaredTalosVersion: "v1.14.2",
      paused: index === 0,
      canary: index === 1,
    }));
    return formatScreen(
      { clusterName: "home", nodes, rollout: await readProgress(), isApiAvailable: true },
      100,
      24,
    );
  }

  test("shows versions, paused nodes, canaries and the whole reason for a wait", async () => {
    const text = (await screenOf(2)).join("\n");
    expect(text).toMatch(/w2 .*Ready, paused/);
    expect(text).toMatch(/w1 +v1.14.1 → v1.14.2 .*Ready, canary +pulling +5s +healthy storage/);
    expect(text).toMatch(/volume left$/);
  });

  test("prints no control characters from the cluster", async () => {
    expect((await screenOf(2)).join()).not.toContain("\x1b");
  });

  test("keeps the active node on a screen that is too small", async () => {
    const lines = await screenOf(50);
    expect(lines).toHaveLength(24);
    expect(lines.filter(({ length }) => length > 100)).toEqual([]);
    expect(lines.join("\n")).toMatch(/^w1 .*pulling/m);
  });
});

// Pulumi passes a Command's previous output in an environment variable, whose size is limited.
test("a Command's output fits into the environment of its next run", () => {
  const log = limitOutput((line) => printed.push(line));
  for (let count = 0; count < 1000; count++) log("→".repeat(400));
  const env = { PULUMI_COMMAND_STDERR: printed.join("\n") };
  expect(spawnSync("/bin/sh", ["-c", ":"], { env }).status).toBe(0);
  expect(printed.at(-1)).toContain("the run's log");
});

test.each(["storage", "etcd", "lease", "api", "halted", "drain", "unreachable", "unhealthy"])(
  "the status of a wait for %s fits into Pulumi's display on a 100-column terminal",
  (topic) => {
    const waitingFor = { topic, condition: "it", reason: "Longhorn: 1 volume is rebuilding" };
    for (const phase of ["checking", "draining", "verifying"] as const)
      expect(formatActivity({ phase, since: 0, waitingFor })).toMatch(/^[\w ,]{8,27}$/);
  },
);
