/** What production may take, after a sequence of runs on staging. */
import { expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { leaderOf } from "../../../../lib/config/follows.ts";
import type { Stack } from "../../../../lib/config/load.ts";
import { appliedRecord, nothingApplied } from "../../../../lib/operations/team/applied.ts";
import {
  type Finished,
  finishedOf,
  finishedRecord,
  readHistory,
  recordRun,
} from "../../../../lib/operations/team/follows.ts";
import { type Item, listDoubts } from "../../../../lib/operations/team/history.ts";
import { refuseUntried } from "../../../../lib/operations/team/refuse-untried.ts";
import type { StackState } from "../../../../lib/operations/team/state.ts";
import { describeFinding } from "../../../../lib/rollout/format/plan.ts";
import { fromStored, toStored } from "../../../../lib/util/stored.ts";
import { readFixture } from "../../../formats/formats.ts";
import { defaultSettings } from "../../../support/project.ts";

const hour = 3600;
type Files = Finished["files"];

/** A stack's records, stored as Pulumi does it. Each run takes an hour. */
class Staging implements StackState {
  readonly records = new Map<string, object>();
  now = 0;
  isBusy = false;
  #storedAt: number | undefined;

  read: StackState["read"] = ({ type, format }) =>
    this.records.get(type) &&
    (fromStored(format, this.records.get(type), { name: type, ifDamaged: "" }) as never);
  storedAt = () => this.#storedAt;

  run(
    outcome: "passes" | "fails",
    files: Files,
    { kubernetesVersion = "v1.37.3", hasWork = true, mayStop = false, nodes = "3" } = {},
  ) {
    const stack = { ...parseCluster(defaultSettings), releases: [], kubernetesVersion };
    const next = finishedOf(stack as unknown as Stack, files, this.read(finishedRecord));
    const run = { ownFiles: { nodes }, hasWork, mayStop, now: this.now };
    const { attempts, finished } = recordRun(this, next, run);
    const applied = toStored(appliedRecord.format, { ...nothingApplied, attempts });
    this.records.set(appliedRecord.type, applied);
    this.now += hour;
    if (outcome === "fails") return this;
    this.records.set(finishedRecord.type, toStored(finishedRecord.format, finished));
    this.#storedAt = finished.storedAt ?? this.now;
    return this;
  }

  passes(...states: Files[]) {
    for (const files of states) this.run("passes", files);
    return this;
  }

  waits(hours: number) {
    this.now += hours * hour;
    return this;
  }

  /** Returns production's refusal, or "" if it may go on. */
  judge(wanted: Files | Item[], hours = 0): string {
    const items = Array.isArray(wanted)
      ? wanted
      : Object.entries(wanted).map(([file, digest]) => ({ file, digest }));
    const soak = { seconds: hours * hour, now: this.now };
    const doubts = listDoubts(readHistory(this), items, soak);
    const lastApplied = { commit: "c0ffee".repeat(6), uncommitted: ["own.yaml"] };
    const names = { follower: "production", leader: "staging", lastApplied };
    return doubts.length > 0 ? describeFinding(refuseUntried(doubts, { ...names, soak })) : "";
  }
}

const staging = (...states: Files[]) => new Staging().passes({ a: "0" }, ...states);
const kubernetes = (version: string) => [{ name: "Kubernetes", version }];

test("a state counts after staging has moved on", () => {
  expect(staging({ a: "1" }, { a: "2" }).judge({ a: "1" })).toBe("");
});

test("a state counts after staging has failed with something else", () => {
  const halted = staging({ a: "1" }).run("fails", { a: "1", b: "typo" });
  expect(halted.judge({ a: "1" })).toBe("");
  expect(halted.judge({ a: "1", b: "typo" })).toMatch(/which has failed with b\. Fix or revert/);
});

test("a failure is remembered after its revert, and beside a later failure", () => {
  const twice = staging().run("fails", { a: "1" }).run("fails", { a: "2" });
  expect(twice.judge({ a: "1" })).toContain("has failed with a");
  twice.run("passes", { a: "0" }, { hasWork: false });
  expect(twice.judge({ a: "1" })).toContain("has failed with a");
  expect(twice.judge({ a: "3" })).toContain("has not applied a");
});

test("a failure ends when staging passes with the same content", () => {
  expect(staging().run("fails", { a: "1" }).passes({ a: "1" }).judge({ a: "1" })).toBe("");
});

test.each<[string, Staging, string]>([
  ["has failed with it again", staging({ a: "1" }, { a: "2" }).run("fails", { a: "1" }), "failed"],
  ["has failed at a repair", staging({ a: "1" }).run("fails", { a: "1" }), "failed"],
  ["has reverted it", staging({ a: "1" }, { a: "0" }, { a: "2" }), "gone back"],
  ["has gone back past it", staging({ a: "1" }, { a: "2" }, { a: "0" }), "gone back"],
  ["has deleted the new file", new Staging().passes({}, { a: "1" }, {}), "gone back"],
])("a state no longer counts if staging %s", (_, state, reason) => {
  expect(state.judge({ a: "1" })).toContain(`which has ${reason}`);
});

test("a failure with a new node says nothing about the shared files", () => {
  expect(staging({ a: "1" }).run("fails", { a: "1" }, { nodes: "4" }).judge({ a: "1" })).toBe("");
});

test("files count only if one run has had them together", () => {
  const state = staging({ a: "1" }, { a: "2", b: "1" });
  expect(state.judge({ a: "1", b: "1" })).toContain("has not applied a, b together");
});

test("a run that goes on, or may wait for its window, is not called a failure", () => {
  const running = Object.assign(staging().run("fails", { a: "1" }), { isBusy: true });
  expect(running.judge({ a: "1" })).toContain("has not finished applying a");
  const waiting = staging().run("fails", { a: "1" }, { mayStop: true });
  expect(waiting.judge({ a: "1" })).toContain("or has stopped for its maintenance window");
});

test("the history is bounded, and still knows what a revert returns to", () => {
  const others = Array.from({ length: 100 }, (_, index) => ({ a: "1", b: `${index}` }));
  const state = staging({ a: "1", b: "first" }, ...others);
  expect(readHistory(state)).toHaveLength(100);
  expect(state.judge({ b: "first" })).toContain("has not applied b");
  expect(state.passes({ a: "0" }).judge({ a: "1" })).toContain("has gone back from a");
});

test("a version counts after staging has moved on, but not after it has gone back", () => {
  const after = (...versions: string[]) =>
    versions
      .reduce((state, each) => state.run("passes", {}, { kubernetesVersion: each }), staging())
      .judge(kubernetes("v1.37.4"));
  expect(after("v1.37.4", "v1.38.0", "v1.38.1")).toBe("");
  expect(after("v1.37.4", "v1.37.3", "v1.38.0")).toContain("gone back from Kubernetes v1.37.4");
});

test("the time counts from the end of staging's run, and through other changes", () => {
  const state = staging({ a: "1" }).waits(10).passes({ a: "1", b: "1" }, { a: "1", b: "1" });
  expect(state.judge({ a: "1" }, 48)).toMatch(
    /has run a for 12h of the required 48h\. Run this again after 1970-01-03 02:00 UTC/,
  );
  expect(state.waits(36).judge({ a: "1" }, 48)).toBe("");
  expect(state.judge({ a: "1", b: "1" }, 48)).toContain("for 37h of");
});

test("the time stops when staging moves on, and starts again after a failure", () => {
  expect(staging({ a: "1" }, { a: "2" }).waits(99).judge({ a: "1" }, 48)).toMatch(
    /for 1h of the required 48h before it moved on\. Use a later commit/,
  );
  const repaired = staging({ a: "1" }).waits(99).run("fails", { a: "1" }).passes({ a: "1" });
  expect(repaired.waits(2).judge({ a: "1" }, 48)).toContain("for 2h of");
});

test("a run without work changes neither the records nor the time", () => {
  const state = staging({ a: "1" });
  const before = [new Map(state.records), state.storedAt()];
  state.run("passes", { a: "1" }, { hasWork: false });
  expect([state.records, state.storedAt()]).toEqual(before);
});

test("a record of format 1 keeps its files and versions, and is timed from the next run", () => {
  const old = { ...readFixture("finished", 1).samples.green, earlier: { Kubernetes: ["v1.37.1"] } };
  const state = new Staging();
  state.records.set(finishedRecord.type, old);
  const judgeAll = (hours = 0) =>
    [old.files, kubernetes("v1.37.1"), kubernetes("v1.37.3")].map((it) => state.judge(it, hours));
  expect(judgeAll()).toEqual(["", "", ""]);
  expect(state.judge(old.files, 1)).toMatch(/has not recorded for how long.*Apply the same/);
  state.run("passes", old.files, { hasWork: false }).waits(1);
  expect(judgeAll()).toEqual(["", "", ""]);
  expect(state.judge(old.files, 1)).toBe("");
});

test("a refusal says where a hotfix starts", () => {
  expect(staging().judge({ a: "1" })).toContain(
    "git switch --create hotfix c0ffeec0ff. Bring along the uncommitted edits of own.yaml",
  );
});

test("follows takes a name, or a name and a time", () => {
  const read = (follows: unknown) =>
    leaderOf(parseCluster({ ...defaultSettings, follows }).follows);
  expect(read("staging")).toEqual({ stack: "staging", seconds: 0 });
  expect(read({ stack: "staging", for: "2d" })).toEqual({ stack: "staging", seconds: 48 * hour });
  expect(() => read({ stack: "staging", for: 48 })).toThrow("48h");
});
