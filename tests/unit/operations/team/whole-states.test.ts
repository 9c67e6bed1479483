/** Production takes a state that staging has passed as a whole, and no mix of two. */
import { expect, test } from "vitest";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import type { Stack } from "../../../../lib/config/load.ts";
import {
  type Finished,
  isOnlyOfPausedReleases,
  listUntried,
} from "../../../../lib/operations/team/follows.ts";
import type { Entry } from "../../../../lib/operations/team/history.ts";
import { lackingFileTest } from "../../../../lib/operations/team/inputs.ts";
import { refuseUntried } from "../../../../lib/operations/team/refuse-untried.ts";
import { describeFinding } from "../../../../lib/rollout/format/plan.ts";
import type { Action } from "../../../../lib/rollout/model/plan.ts";
import { defaultSettings, project } from "../../../support/project.ts";
import { planWith, upgrade } from "../../rollout/plan/plans.ts";

type Files = Finished["files"];
type Run = Omit<Entry, "run">;
const day = 86_400;

const passed = (files: Files, talos: string = upgrade.from): Run => ({
  files,
  versions: { Talos: [talos] },
  outcome: "passed",
});
const failed = (...args: Parameters<typeof passed>): Run => ({
  ...passed(...args),
  outcome: "failed",
});

/** Returns production's refusal, or "". Staging has had one run a day, and the last a day ago. */
function judge(runs: Run[], from: Files, to: Files, { days = 0, upgrades = false } = {}): string {
  const change = upgrades ? upgrade : { type: "config", mode: "live", changes: [] };
  const soak = { seconds: days * day, now: runs.length * day };
  const doubts = listUntried({
    plan: planWith({
      work: { actions: [{ ...change, hostname: "w1", phase: "apply" } as Action] },
    }),
    files: to,
    isManifest: () => false,
    isLacking: (file) => !(file in to) && file !== "onlyOfStaging",
    installs: [],
    own: { files: from, before: {}, talos: [], kubernetes: "", charts: {} },
    soak,
    leader: {
      files: to,
      releases: [],
      history: runs.map((each, run) => ({ ...each, run, time: run * day })),
    },
  });
  const names = { follower: "production", leader: "staging", soak };
  return doubts.length > 0 ? describeFinding(refuseUntried(doubts, names)) : "";
}

test.each<[string, Files]>([
  ["an edit of another file", { a: "0", fix: "0" }],
  ["a new file", { a: "0" }],
])("a commit that has failed stays refused after %s has fixed it", (_, start) => {
  const [broken, fixed] = [
    { ...start, a: "1" },
    { a: "1", fix: "1" },
  ];
  const runs = [passed(start), failed(broken), passed(fixed)];
  expect(judge(runs, start, broken)).toContain("has failed with a");
  expect(judge(runs, start, fixed)).toBe("");
});

test("a version that has failed is refused without the patch that has fixed it", () => {
  const runs = [passed({}), failed({}, upgrade.to), passed({ fix: "1" }, upgrade.to)];
  expect(judge(runs, {}, {}, { upgrades: true })).toContain("has failed with Talos");
  expect(judge(runs, {}, { fix: "1" }, { upgrades: true })).toBe("");
});

test("a version counts with files that staging has passed later", () => {
  const runs = [passed({}), passed({ a: "1" }, upgrade.to), passed({ b: "1" }, "v1.14.3")];
  expect(judge(runs, { b: "1" }, { b: "1" }, { upgrades: true })).toBe("");
});

test("a part of one change is refused, and the refusal shows the rest", () => {
  const runs = [passed({ a: "0", b: "0" }), passed({ a: "1", b: "1" })];
  expect(judge(runs, { a: "0", b: "0" }, { a: "1", b: "0" })).toMatch(
    /has not applied a with b as in this checkout.*Use a commit that the stack staging has passed/s,
  );
});

test("staging's own files, and a hotfix that it has yet to pass, hold nothing back", () => {
  const runs = [passed({ a: "0", b: "0" }), passed({ a: "1", b: "0", onlyOfStaging: "1" })];
  expect(judge(runs, { a: "0", b: "hotfix" }, { a: "1", b: "hotfix" })).toBe("");
});

const withFile = [passed({ a: "0" }), passed({ a: "0", b: "1" }), passed({ a: "1", b: "1" })];

test("a deletion has not passed just because staging once lacked the file", () => {
  expect(judge(withFile, { a: "1", b: "1" }, { a: "1" })).toContain("has not applied b");
  expect(judge([...withFile, passed({ a: "1" })], { a: "1", b: "1" }, { a: "1" })).toBe("");
});

test("the time before a file was added does not count for its deletion", () => {
  const runs = [...withFile, passed({ a: "1" })];
  expect(judge(runs, { a: "1", b: "1" }, { a: "1" }, { days: 2 })).toContain(
    "for 24h of the required 48h",
  );
});

test("a change keeps its time when staging catches up with a hotfix", () => {
  const runs = [passed({ a: "0" }), passed({ a: "1" }), passed({ a: "1", hotfix: "1" })];
  expect(judge(runs, { a: "0", hotfix: "1" }, { a: "1", hotfix: "1" }, { days: 2 })).toBe("");
});

test("a stack lacks only the absent files that it would use", () => {
  const cluster = parseCluster({ ...defaultSettings, patches: ["shared", "own"], apps: "apps" });
  const isLacking = lackingFileTest(project({ "shared/global/here.yaml": "" }), cluster);
  const lacking = ["shared/global/a.yaml", "apps/web/manifests/a.yaml"];
  const others = ["shared/global/here.yaml", "shared/nodes/other/a.yaml", "staging/global/a.yaml"];
  expect([...lacking, ...others].filter(isLacking)).toEqual(lacking);
});

test("a pause does not exempt the values that another release uses too", () => {
  const releases = [{ paused: true, files: ["own", "common"] }, { files: ["common"] }];
  const isExempt = (file: string) => isOnlyOfPausedReleases({ releases } as unknown as Stack, file);
  expect(["own", "common", "patch"].filter(isExempt)).toEqual(["own"]);
});
