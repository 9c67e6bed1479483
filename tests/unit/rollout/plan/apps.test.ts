import { expect, test } from "vitest";
import { planApps } from "../../../../lib/rollout/plan/apps.ts";
import type { PlanSources } from "../../../../lib/rollout/plan/sources.ts";

const release = "release kube-system/coredns";
const secret = "Secret flux-system/git";

/** Plans for a cluster that lacks a release and a Secret. `recorded` are the apps in Pulumi's state. */
const planFor = (recorded?: string[]) =>
  planApps({
    absentApps: [release, secret],
    confirmed: [],
    releases: { changes: [{ name: "kube-system/coredns" }], findings: [] },
    record: recorded && [{ input: { kind: "ready", apps: recorded } }],
  } as unknown as PlanSources);

test.each([
  ["a preview", [release, secret]],
  ["an update without a preview", undefined],
])("%s names the deleted apps, and does not promise to install them", (_, recorded) => {
  const { releases, findings } = planFor(recorded);
  expect(releases).toEqual([]);
  expect(findings).toHaveLength(1);
  expect(findings[0]?.message).toMatch(
    /coredns.*flux-system\/git.*pulumi up --refresh --run-program/,
  );
});

test("a new app is not taken for a deleted one", () => {
  expect(planFor([])).toEqual({ releases: [{ name: "kube-system/coredns" }], findings: [] });
});
