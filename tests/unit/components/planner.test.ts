import * as pulumi from "@pulumi/pulumi";
import { expect, test, vi } from "vitest";
import { createPlanner } from "../../../components/planner.ts";
import { parseCluster } from "../../../config/schema.ts";
import { type PlannedStack, planStack } from "../../../rollout/plan-stack.ts";
import { defaultSettings } from "../../project.ts";
import { planWith } from "../rollout/plans.ts";

vi.mock("../../../components/progress.ts");
vi.mock("../../../config/check-tools.ts", () => ({
  checkTools: vi.fn(),
  toolsToLoadStack: () => [],
}));
vi.mock("../../../config/load.ts", () => ({
  readStack: vi.fn(),
  openStack: async () => ({ warnings: [], secretValues: [] }),
}));
vi.mock("../../../rollout/plan-stack.ts");

test.each(["preview", "up --skip-preview"])(
  "a refusal stops pulumi %s before it has a plan to create steps from",
  async (command) => {
    const mocks = { newResource: vi.fn(), call: vi.fn() };
    await pulumi.runtime.setMocks(mocks, "phoebe", "test", command === "preview");
    const refused = planWith({ refusals: [{ hostnames: ["c1"], message: "it keeps its role" }] });
    vi.mocked(planStack).mockResolvedValue({ plan: refused } as PlannedStack);

    const plan = await createPlanner(defaultSettings, parseCluster(defaultSettings), []);

    await expect(plan(false)).rejects.toThrow("c1: it keeps its role");
  },
);
