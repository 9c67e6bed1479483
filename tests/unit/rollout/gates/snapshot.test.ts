/** Tests when an earlier etcd snapshot lets a version change go ahead without a new one. */
import { expect, test } from "vitest";
import { hasRecentSnapshot } from "../../../../lib/rollout/gates/snapshot.ts";
import type { ReadContext } from "../../../../lib/rollout/model/context.ts";

const label = "before-talos-v1.14.2";

test.each<[string, boolean, object | undefined]>([
  ["from a minute ago", true, { label, ageSeconds: 60 }],
  ["that would be an hour old before the change begins", false, { label, ageSeconds: 3000 }],
  ["of unknown age", false, { label, ageSeconds: Number.NaN }],
  ["that was not taken before a change", false, { label: "rescued-c1", ageSeconds: 60 }],
  ["that does not exist", false, undefined],
])("a snapshot %s is enough: %s", (_, expected, newest) => {
  const context = { snapshots: { newest: () => newest } } as unknown as ReadContext;
  expect(hasRecentSnapshot(context)).toBe(expected);
});
