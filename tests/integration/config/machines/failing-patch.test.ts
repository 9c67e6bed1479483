import { expect, test, vi } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { generateConfig } from "../../../../lib/config/machines/generate.ts";
import { defaultSettings, project } from "../../../support/project.ts";

vi.mock("../../../../lib/config/machines/generate.ts", async (importOriginal) => {
  const original = await importOriginal<{ generateConfig: typeof generateConfig }>();
  return { ...original, generateConfig: vi.fn(original.generateConfig) };
});

test("a typo among 60 patches is found with few runs of talosctl", async () => {
  const patches = Array.from({ length: 60 }, (_, index) => [
    `many/global/${100 + index}.yaml`,
    `machine: { ${index === 5 ? "nodeLabel" : "nodeLabels"}: { k${index}: v } }`,
  ]);
  const settings = {
    ...defaultSettings,
    patches: "many",
    nodes: defaultSettings.nodes.slice(0, 1),
  };
  await expect(
    readStack(project(Object.fromEntries(patches)), "Pulumi.home.yaml", settings),
  ).rejects.toThrow(/^many\/global\/105\.yaml: .*did you mean nodeLabels/);
  expect(vi.mocked(generateConfig).mock.calls.length).toBeGreaterThan(2);
  expect(vi.mocked(generateConfig).mock.calls.length).toBeLessThan(12);
});
