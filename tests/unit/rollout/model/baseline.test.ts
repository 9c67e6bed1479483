import { expect, test } from "vitest";
import type { KubernetesClient } from "../../../../lib/clients/kubernetes/client.ts";
import { type Baseline, emptyBaseline } from "../../../../lib/rollout/model/baseline.ts";
import { readBaseline } from "../../../../lib/rollout/observe/baseline.ts";

const subject = { kind: "node", name: "w1" } as const;
const change = {
  hostname: "w1",
  kind: "config",
  replaced: ["b"],
  set: ["c"],
} as const;
const valid: Baseline = {
  ...emptyBaseline,
  joined: ["w1"],
  faults: [{ subject, type: "NodeReady", status: "False" }],
  workloads: { a: { revision: "b", working: ["w1"], lacking: [{ id: "c", state: "failed" }] } },
  updatedAt: 1,
  changes: [change],
};

function read(text: string) {
  const find = async () => ({
    metadata: { resourceVersion: "7" },
    data: { "baseline.json": text },
  });
  return readBaseline({ find } as unknown as KubernetesClient);
}

test("a stored baseline is read back", async () => {
  expect(await read(JSON.stringify(valid))).toEqual({ ...valid, resourceVersion: "7" });
});

test.each([
  "{",
  "null",
  "[]",
  ...[
    { joined: null },
    { faults: [{}] },
    { faults: [{ subject, type: "NodeReady", status: "False", count: "many" }] },
    { workloads: { a: null } },
    { workloads: { a: { revision: "b", working: 2, lacking: [] } } },
    { updatedAt: "tomorrow" },
    { hasDisrupted: "no" },
    { changes: {} },
    { changes: [{ ...change, replaced: 1 }] },
    { changes: [{ ...change, set: undefined }] },
    { regressions: null },
    { atRunStart: [{ runId: "a" }] },
    { passedBatch: null },
  ].map((fields) => JSON.stringify({ ...valid, ...fields })),
])("the malformed baseline %# excuses nothing, and can be replaced", async (text) => {
  expect(await read(text)).toEqual({ ...emptyBaseline, resourceVersion: "7" });
});
