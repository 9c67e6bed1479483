import { expect, test } from "vitest";
import { changesBetween } from "../../../../lib/machine-config/parse.ts";
import { formatSummary } from "../../../../lib/rollout/format/summary.ts";
import { showChanges } from "../../../../lib/rollout/model/show-changes.ts";
import { plainStyle } from "../../../../lib/util/style.ts";
import { planWith } from "../plan/plans.ts";

const without = "machine: { type: worker }\n";
const withVolume = `${without}---\napiVersion: v1alpha1\nkind: UserVolumeConfig\nname: data\n`;

test.each([
  [withVolume, without, true],
  [without, withVolume, false],
])("the headline says whether a volume is unmounted (%#)", (before, after, isUnmounted) => {
  const changes = showChanges(changesBetween(before, after));
  const edit = { type: "config", mode: "live", tryFirst: false, changes } as const;
  const plan = planWith({ work: { actions: [{ ...edit, hostname: "w1", phase: "apply" }] } });
  expect(formatSummary(plan, plainStyle).includes("Unmounts a volume on w1.")).toBe(isUnmounted);
});
