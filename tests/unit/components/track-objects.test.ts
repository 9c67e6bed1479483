/** Which objects the hooks add to the baseline, and in how many turns. */

import { beforeEach, expect, test, vi } from "vitest";
import { trackReleases } from "../../../components/program/releases.ts";
import type { PlannedStack } from "../../../lib/operations/plan-stack.ts";
import { checkManagedCni } from "../../../lib/releases/cni-objects.ts";
import { hasEffect } from "../../../lib/releases/edited-objects.ts";
import { beginObjects } from "../../../lib/rollout/actions/objects.ts";
import { RetryableError } from "../../../lib/util/errors.ts";

vi.mock("../../../lib/operations/plan-stack.ts", () => ({
  connectToObserve: () => ({ report: () => {}, clock: { now: () => 0 } }),
}));
vi.mock("../../../lib/rollout/progress/journal.ts");
vi.mock("../../../lib/releases/cni-objects.ts");
vi.mock("../../../lib/releases/edited-objects.ts");
vi.mock("../../../lib/rollout/gates/cni-update.ts", () => ({
  assertCniPace: (_: unknown, check: () => Promise<unknown>) => check(),
  lostMemberFinder: () => async () => ["c5"],
}));
vi.mock("../../../lib/rollout/actions/objects.ts");
vi.mock("../../../lib/rollout/observe/kubernetes.ts", async (importOriginal) => ({
  ...(await importOriginal<object>()),
  tryApi: (_: unknown, use: () => Promise<unknown>) => use().catch(() => undefined),
}));

const trackerFor = (isNewCluster = false) =>
  trackReleases({ declared: { cluster: {} }, plan: { work: { isNewCluster } } } as PlannedStack);
const map = (name: string) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name } });
const turns = () => vi.mocked(beginObjects).mock.calls.map(([, , names]) => names);

beforeEach(() => {
  vi.mocked(beginObjects).mockReset().mockResolvedValue();
  vi.mocked(hasEffect).mockReset();
});

test("the objects that wait for the baseline are recorded together", async () => {
  const baseline = Promise.withResolvers<void>();
  vi.mocked(beginObjects).mockReturnValueOnce(baseline.promise);
  const tracker = trackerFor();
  const first = tracker.beginObject(map("a"), "update");
  await vi.waitFor(() => expect(turns()).toHaveLength(1));
  const later = ["b", "c"].map((name) => tracker.beginObject(map(name), "update"));
  baseline.resolve();
  expect(await Promise.all([first, ...later])).toEqual([true, true, true]);
  expect(turns()).toEqual([["ConfigMap/a"], ["ConfigMap/b", "ConfigMap/c"]]);
});

test("no object is written after the baseline has failed", async () => {
  vi.mocked(beginObjects).mockRejectedValueOnce(new Error("no baseline"));
  const tracker = trackerFor();
  for (const name of ["a", "b"])
    await expect(tracker.beginObject(map(name), "update")).rejects.toThrow("no baseline");
});

test("a bring-up neither reads nor records an object", async () => {
  expect(await trackerFor(true).beginObject(map("a"), "create")).toBe(false);
  expect([turns(), vi.mocked(hasEffect).mock.calls]).toEqual([[], []]);
});

test.each([
  ["changes nothing", async () => false, false],
  ["changes it", async () => true, true],
  ["fails", () => Promise.reject(new RetryableError("no answer")), true],
])("whether an adopted object is recorded if its dry run %s", async (_, dryRun, expected) => {
  vi.mocked(hasEffect).mockImplementation(dryRun);
  expect(await trackerFor().beginObject(map("a"), "create")).toBe(expected);
  expect(turns()).toHaveLength(Number(expected));
});

test("the checks before a CNI is written can ask which members etcd has lost", async () => {
  const volumes = [{ hostPath: { path: "/etc/cni/net.d" } }];
  const spec = { template: { spec: { containers: [{ image: "cni" }], volumes } } };
  const agent = { apiVersion: "apps/v1", kind: "DaemonSet", metadata: { name: "cni" }, spec };
  const tracker = trackerFor();
  await tracker.beginObject(agent, "update");
  expect(await vi.mocked(checkManagedCni).mock.lastCall?.[2]?.()).toEqual(["c5"]);
  expect(await tracker.findLostMembers()).toEqual(["c5"]);
});
