/** What the end of a preview does if no node answers, and Pulumi's state is empty. */
import * as pulumi from "@pulumi/pulumi";
import { expect, test, vi } from "vitest";
import { log, throwForPulumi } from "../../../../components/program/log.ts";
import { reportPreview } from "../../../../components/program/report.ts";
import { findUserCommand, type ProcessInfo } from "../../../../lib/clients/pulumi-process.ts";
import type { PlannedStack } from "../../../../lib/operations/plan-stack.ts";
import { Simulation } from "../../../simulation/simulation.ts";
import { sourcesOf } from "../../rollout/plan/plans.ts";

vi.mock("../../../../components/program/log.ts");
vi.mock("../../../../components/program/binding.ts");
vi.mock("../../../../lib/operations/binding.ts");
vi.mock("../../../../lib/clients/pulumi-process.ts");

test.each([
  ["up", "is stopped", false, throwForPulumi],
  ["up", "goes on if the program creates the machines", true, log],
  ["preview", "succeeds", false, log],
])("pulumi %s %s", async (subcommand, _, createsMachines, reporter) => {
  vi.clearAllMocks();
  await pulumi.runtime.setMocks({ newResource: vi.fn(), call: vi.fn() }, "phoebe", "home", true);
  vi.mocked(findUserCommand).mockReturnValue({ subcommand } as ProcessInfo);
  const observed = {
    nodes: new Map([["c1", { state: "unreachable", reason: "timeout" } as const]]),
    api: { state: "unknown", reason: "timeout" } as const,
  };
  const declared = new Simulation({ controlPlane: 1 }).stack.declare();
  const planned = { ...sourcesOf(declared, observed), stack: {} };

  reportPreview(planned as unknown as PlannedStack, [], createsMachines);
  await vi.waitFor(() => expect(reporter).toHaveBeenCalled());
  expect(String(vi.mocked(reporter).mock.calls[0])).toMatch(/No node answers.*192\.0\.2\.11/s);
  expect(reporter === log ? throwForPulumi : log).not.toHaveBeenCalled();
});
