import * as pulumi from "@pulumi/pulumi";
import { expect, test, vi } from "vitest";
import { createPlanner } from "../../../../components/program/planner.ts";
import { parseCluster } from "../../../../lib/config/cluster.ts";
import { type PlannedStack, planStack } from "../../../../lib/operations/plan-stack.ts";
import { defaultSettings } from "../../../project.ts";
import { planWith } from "../../rollout/plan/plans.ts";

vi.mock("../../../../components/program/progress.ts");
vi.mock("../../../../lib/config/check-tools.ts", () => ({
  checkTools: vi.fn(),
  toolsToLoadStack: () => [],
}));
vi.mock("../../../../lib/config/load.ts", () => ({
  readStack: vi.fn(),
  openStack: async () => ({ warnings: [], secretValues: [] }),
}));
vi.mock("../../../../lib/operations/plan-stack.ts");

test.each(["preview", "up --skip-preview"])(
  "a refusal stops pulumi %s before it has a plan to create steps from",
  async (command) => {
    const mocks = { newResource: vi.fn(), call: vi.fn() };
    await pulumi.runtime.setMocks(mocks, "phoebe", "test", command === "preview");
    const refused = planWith({ refusals: [{ hostnames: ["c1"], message: "it keeps its role" }] });
    vi.mocked(planStack).mockResolvedValue({ plan: refused } as PlannedStack);

    const plan = await createPlanner(defaultSettings, parseCluster(defaultSettings), []);

    await expect(plan()).rejects.toThrow("c1: it keeps its role");
  },
);
