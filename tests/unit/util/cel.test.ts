import { expect, test } from "vitest";
import { compilePredicate } from "../../../lib/util/cel.ts";

async function errorOf(expression: string): Promise<string> {
  const predicate = await compilePredicate(expression, ["object"]);
  try {
    predicate({ object: { data: { password: "(canary" } } });
  } catch (error) {
    return (error as Error).message;
  }
  return expect.unreachable();
}

test.each([
  "object.data[object.data.password] == 'a'",
  "bool(object.data.password)",
  "'a'.matches(object.data.password)",
  "duration(object.data.password) > duration('1s')",
  "timestamp(0).getHours(object.data.password) == 1",
])("the error of %s does not quote the object", async (expression) => {
  expect(await errorOf(expression)).not.toContain("canary");
});

test("an error quotes the part of the expression that failed", async () => {
  expect(await errorOf("true && object.status.ready")).toBe("no such key: status");
});

// Health checks are stored, so another library would have to agree on these.
test.each([
  "has(status.error)",
  "cel.bind(phase, status.phase, phase != '')",
  "'type' in status.conditions[0]",
  "status.phase.lowerAscii().matches('healthy')",
  "status.phase.matches('(?i)^h[[:alpha:]]+$') && 'matches('.size() == 8",
])("%s is true", async (expression) => {
  const status = { phase: "Healthy", error: null, conditions: [{ type: "Ready" }] };
  expect((await compilePredicate(expression, ["status"]))({ status })).toBe(true);
});
