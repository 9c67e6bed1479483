/** What Pulumi's display shows of a long wait. */
import type * as pulumi from "@pulumi/pulumi";
import { describe, expect, test, vi } from "vitest";
import { showLogRow, showStatus } from "../../../../components/program/log.ts";
import { createDisplay } from "../../../../components/program/progress.ts";
import type { ProgressEvent } from "../../../../lib/rollout/model/events.ts";
import { waitFor } from "../../../../lib/rollout/model/wait.ts";
import {
  applyEvent,
  initialProgress,
  type RunProgress,
} from "../../../../lib/rollout/progress/state.ts";
import { repair } from "../../../../lib/rollout/stop/remedy.ts";
import { RetryableError } from "../../../../lib/util/errors.ts";

vi.mock("../../../../components/program/log.ts");

const cause = /^see \.phoebe\/logs: after 5m: it has not finished its shutdown$/;
const advice = /^if stuck: Power-cycle w1\. See /;

/**
 * Displays a wait of 15 minutes. Without a terminal, Pulumi prints every status. In a terminal, it
 * shows the latest status of each row.
 */
async function displayWait(hostname: string | undefined) {
  const printed: string[] = [];
  const rows = new Map<unknown, string>();
  const screens = new Map<number, string[]>();
  vi.mocked(showStatus).mockImplementation((text, row) => {
    printed.push(text);
    rows.set(row, text);
  });
  const row = { hostname: "w1" } as pulumi.Resource & { hostname: string };
  const display = createDisplay({ cluster: {} as pulumi.Resource, nodes: [row] });

  let now = 0;
  let run: RunProgress = {
    id: "1",
    command: "pulumi up",
    operator: "ada",
    startedAt: 0,
    nodes: [{ hostname: "w1", ...initialProgress("pending") }],
    cluster: initialProgress("pending"),
  };
  const report = (event: ProgressEvent) => {
    run = applyEvent(run, { ...event, hostname, at: now });
  };
  const refresh = async (seconds: number) => {
    display(run);
    screens.set(now, [...rows.values()]);
    now += seconds;
  };
  const context = {
    report,
    log: (line: string) => report({ type: "logged", line }),
    clock: { now: () => now, sleep: refresh },
    signal: new AbortController().signal,
    cluster: { nodeTimeoutSeconds: 1800 },
  };
  const check = async () => {
    if (now < 900) throw new RetryableError("it has not finished its shutdown");
  };
  report({ type: "phase", phase: "rebooting" });
  await waitFor(context, "w1", check, { remedies: () => [repair("Power-cycle w1.")] });
  await refresh(0);

  const screenAt = (time: number) => [...screens].findLast(([at]) => at <= time)?.[1] ?? [];
  return { printed, screenAt };
}

describe.each([
  ["a node", "w1"],
  ["the cluster", undefined],
])("a long wait of %s", (_, hostname) => {
  test("prints its cause and its first advice once without a terminal", async () => {
    const { printed } = await displayWait(hostname);
    expect(printed.filter((line) => cause.test(line))).toHaveLength(1);
    expect(printed.filter((line) => advice.test(line))).toHaveLength(1);
  });

  test("keeps both in a terminal's rows, from its fifth minute to its end", async () => {
    const { screenAt } = await displayWait(hostname);
    expect(screenAt(290)).not.toContainEqual(expect.stringMatching(advice));
    for (const time of [330, 890]) {
      expect(screenAt(time)).toContainEqual(expect.stringContaining("finished its shutdown"));
      expect(screenAt(time)).toContainEqual(expect.stringMatching(advice));
    }
    expect(screenAt(Infinity).join()).not.toMatch(/shutdown|Power-cycle/);
  });
});

test("an awaited workload is on the row of the node where it fails, until the wait ends", () => {
  const rows = new Map<unknown, string>();
  vi.mocked(showStatus).mockImplementation((text, row) => void rows.set(row, text));
  const nodes = ["c1", "w1"].map(
    (hostname) => ({ hostname }) as pulumi.Resource & { hostname: string },
  );
  const display = createDisplay({ cluster: {} as pulumi.Resource, nodes });
  const run: RunProgress = {
    id: "1",
    command: "pulumi up",
    operator: "ada",
    startedAt: 0,
    nodes: [
      { hostname: "c1", ...initialProgress("done") },
      { hostname: "w1", ...initialProgress("pending"), activity: { phase: "checking", since: 0 } },
    ],
    cluster: initialProgress("pending"),
  };
  const workloads = [{ name: "default/driver", hostnames: ["c1"] }];
  const wait = { condition: "", reason: "", topic: "regression", workloads };

  display(applyEvent(run, { type: "waiting", hostname: "w1", wait, at: 0 }));
  expect(nodes.map((row) => rows.get(row))).toEqual(["driver not ready", "awaits cluster"]);
  display(run);
  expect(nodes.map((row) => rows.get(row))).toEqual(["done", "checking"]);
});

test("the log gets one row, also if a run's only work is a release that starts later", () => {
  const display = createDisplay({ cluster: {} as pulumi.Resource, nodes: [] }, "latest");
  const start = { id: "1", command: "pulumi up", operator: "ada", startedAt: 0, nodes: [] };
  const idle = { ...start, cluster: initialProgress("unchanged") };
  display(idle);
  expect(showLogRow).not.toHaveBeenCalled();

  const busy = { ...idle, releases: [{ release: "a/b", ...initialProgress("pending") }] };
  display(busy);
  display(busy);
  expect(showLogRow).toHaveBeenCalledExactlyOnceWith("latest");
});
