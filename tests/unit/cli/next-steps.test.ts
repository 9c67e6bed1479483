import { expect, test } from "vitest";
import { formatReport } from "../../../cli/import/report.ts";
import { formatInitSteps } from "../../../cli/init/format.ts";
import type { ImportedStack } from "../../../lib/setup/import/stack.ts";

test("init suggests logging in before creating the stack", () => {
  expect(formatInitSteps("home")).toMatch(
    /pulumi login.*stack init home.*pulumi up.*phoebe kubeconfig/s,
  );
});

test("import suggests logging in before creating the stack", () => {
  const imported = {
    stack: { nodes: [] },
    values: new Map(),
    differences: new Map(),
    followUps: [],
  };
  const rebuild = { verdict: "passes", summary: "", findings: [] } as const;
  expect(formatReport("home", imported as unknown as ImportedStack, [], rebuild)).toMatch(
    /phoebe validate.*pulumi login.*stack init home.*pulumi preview$/s,
  );
});
