/** `defaultSettings` has Talos v1.14.1, the control plane node c1 and the worker w1 (10.0.0.21). */

import { expect, test } from "vitest";
import { readStack } from "../../../lib/config/load.ts";
import { defaultSettings, project } from "../../support/project.ts";

const [c1] = defaultSettings.nodes;

test("a minimal stack is valid and uses none of another stack's files", async () => {
  const { secrets, schematic, patches, apps, ...minimal } = defaultSettings;
  const root = project({
    "Pulumi.other.yaml": "config: { phoebe:secrets: talsecret.yaml }",
    "schematic.yaml": "customization: { extraKernelArgs: [quiet] }",
  });

  const stack = await readStack(root, "Pulumi.home.yaml", { ...minimal, nodes: [c1] });

  expect(stack).toMatchObject({ secrets: "stacks/home/talsecret.yaml", releases: [] });
  expect(stack.nodes[0]?.schematic.text).toBe("customization: {}\n");
  // Every test project has a patch with this value in patches/, which this stack does not declare.
  expect(stack.configs.get("c1")).not.toContain("time.example");
  expect(stack.warnings).toContainEqual(expect.stringContaining("installs no CNI"));
});

test.each(["v1.13", "v1.14"])(
  "an IPv6 endpoint renders with contract %s",
  async (talosContract) => {
    const endpoint = "https://[fd00::8]:6443";
    const settings = { ...defaultSettings, endpoint, talosContract, patches: undefined };
    const { configs } = await readStack(project(), "Pulumi.home.yaml", settings);
    expect(configs.get("c1")).toContain(`endpoint: ${endpoint}`);
  },
);
