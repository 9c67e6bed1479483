import { readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import {
  type Condition,
  condition,
  failing,
  isFailing,
  nodeSubject,
  readStages,
  requestFailed,
  type Stages,
  unmet,
} from "../../../../lib/rollout/model/conditions.ts";
import { type ConfiguredNode, conditionsOf } from "../../../../lib/rollout/observe/observe.ts";
import { ClientError } from "../../../../lib/util/errors.ts";

const node = { hostname: "c1", address: "192.0.2.11", role: "controlplane" } as const;
const subject = nodeSubject(node, "etcd");
const met = condition(subject, "ServiceRunning");
const failed = condition(subject, "ServiceRunning", { reason: "Failed", message: "it failed" });
const unknown = condition(subject, "ServiceRunning", requestFailed("no answer"));

test.each([
  { found: met, isUnmet: false, isFault: false },
  { found: failed, isUnmet: true, isFault: true },
  { found: unknown, isUnmet: true, isFault: false },
])("$found.status: stops a check $isUnmet, proves a fault $isFault", ({ found, ...expected }) => {
  const actual = { isUnmet: unmet([found]).length > 0, isFault: failing([found]).length > 0 };
  expect(actual).toEqual(expected);
});

test("a failing condition is found by its type and its part", () => {
  expect(isFailing([failed], "ServiceRunning")).toBe(true);
  expect(isFailing([failed], "ServiceRunning", "etcd")).toBe(true);
  expect(isFailing([failed], "ServiceRunning", "kubelet")).toBe(false);
  expect(isFailing([failed], "ServiceHealthy", "etcd")).toBe(false);
  expect(isFailing([unknown], "ServiceRunning", "etcd")).toBe(false);
});

test("the health of a node whose details were not read is Unknown", () => {
  const conditions = conditionsOf(node, { state: "configured" } as ConfiguredNode);
  expect(conditions.map(({ status }) => status)).toEqual(["Unknown"]);
});

describe("reading in stages", () => {
  async function* stages(...steps: (Condition | Condition[] | Error)[]): Stages<string> {
    for (const step of steps) {
      if (step instanceof Error) throw step;
      yield step;
    }
    return "result";
  }

  test("returns the result if all conditions are True", async () => {
    const reading = await readStages(subject, stages(met, [met]));
    expect(reading).toEqual({ conditions: [met, met], passed: "result" });
  });

  test.each([failed, unknown])("ends with the stage that is $status", async (found) => {
    const reading = await readStages(subject, stages([found, met], new Error("read too far")));
    expect(reading).toEqual({ conditions: [found, met] });
  });

  test("turns a failed request into Unknown", async () => {
    const reading = await readStages(subject, stages(met, new ClientError("rejected", "denied")));
    expect(reading).toEqual({
      conditions: [met, condition(subject, "Reachable", requestFailed("denied"))],
    });
  });

  test("does not hide a bug", async () => {
    await expect(readStages(subject, stages(new TypeError("bug")))).rejects.toThrow("bug");
  });
});

test("the header of health.ts describes every condition", () => {
  const file = new URL("../../../../lib/rollout/model/conditions.ts", import.meta.url);
  const source = readFileSync(file, "utf8");
  const words = new Set(source.slice(0, source.indexOf("*/")).split(/\W+/));
  const types = source.match(/(?<=^ {2}\| ")\w+/gm) ?? [];
  expect(types).toContain("NodeReady");
  expect(types.filter((type) => !words.has(type))).toEqual([]);
});
