import { describe, expect, test } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { defaultSettings, project } from "../../../support/project.ts";

const base = { apiVersion: "apps/v1", kind: "Deployment", expr: "true" };

describe("the stack file", () => {
  test("names every expression that does not compile", async () => {
    const healthChecks = ["status.a ==", "stat.a", "1 + 1"].map((expr) => ({ ...base, expr }));
    const stack = readStack(project(), "Pulumi.home.yaml", { ...defaultSettings, healthChecks });
    await expect(stack).rejects.toThrow(/\[0\]\.expr.*\[1\]\.expr.*stat.*\[2\]\.expr.*not bool/s);
  });
});
