/** How a preview ends. */
import * as pulumi from "@pulumi/pulumi";
import { expect, test, vi } from "vitest";
import { log, throwForPulumi } from "../../../../components/program/log.ts";
import { reportPlan, reportPreview } from "../../../../components/program/report.ts";
import {
  findUserCommand,
  type ProcessInfo,
  readPulumiOptions,
} from "../../../../lib/clients/pulumi-process.ts";
import type { PlannedStack } from "../../../../lib/operations/plan-stack.ts";
import { Simulation } from "../../../simulation/simulation.ts";
import { sourcesOf } from "../../rollout/plan/plans.ts";

vi.mock("../../../../components/program/log.ts");
vi.mock("../../../../components/program/binding.ts");
vi.mock("../../../../lib/operations/binding.ts");
vi.mock("../../../../lib/clients/pulumi-process.ts");

/** Ends a preview in which no node answers, and Pulumi's state is empty. */
async function endPreview(
  subcommand: string,
  { createsMachines = false, expectsNoChanges = false },
) {
  vi.clearAllMocks();
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "home", true);
  vi.mocked(findUserCommand).mockReturnValue({ subcommand } as ProcessInfo);
  vi.mocked(readPulumiOptions).mockReturnValue({
    stack: undefined,
    expectsNoChanges,
    continuesOnError: false,
    mayUpdate: true,
    ignoresProtect: false,
  });
  const observed = {
    nodes: new Map([["c1", { state: "unreachable", reason: "timeout" } as const]]),
    api: { state: "unknown", reason: "timeout" } as const,
  };
  const declared = new Simulation({ controlPlane: 1 }).stack.declare();
  const planned = { ...sourcesOf(declared, observed), stack: {} };

  reportPreview(planned as unknown as PlannedStack, [], createsMachines);
}

test("pulumi preview --expect-no-changes fails", async () => {
  await endPreview("preview", { expectsNoChanges: true });
  await vi.waitFor(() => expect(throwForPulumi).toHaveBeenCalled());
  expect(String(vi.mocked(throwForPulumi).mock.calls[0])).toContain("no answer from c1");
});

test.each([
  ["up", "is stopped", false, throwForPulumi],
  ["up", "goes on if the program creates the machines", true, log],
  ["preview", "succeeds", false, log],
])("pulumi %s %s", async (subcommand, _, createsMachines, reporter) => {
  await endPreview(subcommand, { createsMachines });
  await vi.waitFor(() => expect(reporter).toHaveBeenCalled());
  expect(String(vi.mocked(reporter).mock.calls[0])).toMatch(/No node answers.*192\.0\.2\.11/s);
  expect(reporter === log ? throwForPulumi : log).not.toHaveBeenCalled();
});

test.each([
  ["a short plan is said once", 1, 1],
  ["a long plan is repeated at its end", 20, 2],
])("the verdict of %s", async (_, addresses, count) => {
  vi.clearAllMocks();
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "home", true);
  const sim = await Simulation.running({ controlPlane: 1 });
  const certSANs = Array.from({ length: addresses }, (_, index) => `${index}.example`);
  sim.stack.patch({ machine: { certSANs } });
  reportPlan(await sim.preview());
  const messages = vi.mocked(log).mock.calls.map(([, text]) => text);
  expect(messages.filter((text) => text.startsWith("No node reboots."))).toHaveLength(count);
});
