import { expect, test } from "vitest";
import { describePendingOperations } from "../../../cli/up/other-runs.ts";

function warningFor(...types: string[]): string {
  const resource = { urn: "urn:pulumi:home::phoebe::command:local:Command::dns" };
  const deployment = { pending_operations: types.map((type) => ({ type, resource })) };
  return describePendingOperations(JSON.stringify({ deployment })).join("\n");
}

test("a state without pending operations gets no warning", () => {
  expect(warningFor()).toBe("");
});

test("a pending update is left to the next run", () => {
  expect(warningFor("updating")).toMatch(/on dns\. .* the next update continues/);
});

test("the advice for a pending creation has the answer to Pulumi's question", () => {
  expect(warningFor("creating")).toMatch(/--clear-pending-creates.* choose "clear"/);
});
