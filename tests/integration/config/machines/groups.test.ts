import { expect, test } from "vitest";
import { readStack } from "../../../../lib/config/load.ts";
import { defaultSettings, project } from "../../../support/project.ts";

const [controlPlane, worker] = defaultSettings.nodes;
const labels =
  (...names: string[]) =>
  (value: string) =>
    JSON.stringify({
      machine: { nodeLabels: Object.fromEntries(names.map((name) => [name, value])) },
    });
const files = {
  "patches/worker/a.yaml": labels("a", "b", "c", "d")("role"),
  "patches/groups/storage/a.yaml": labels("b", "c", "d")("storage"),
  "patches/groups/gpu/a.yaml": labels("c", "d")("gpu"),
  "patches/nodes/w1/a.yaml": labels("d")("node"),
};
const load = (groups: string[], more: Record<string, string> = {}) =>
  readStack(project({ ...files, ...more }), "Pulumi.home.yaml", {
    ...defaultSettings,
    nodes: [controlPlane, { ...worker, groups }],
  });

test("a node gets its role's patches, its groups' in the listed order, and its own", async () => {
  const { configs, warnings } = await load(["storage", "gpu"]);
  expect(configs.get("w1")).toMatch(/a: role\s+b: storage\s+c: gpu\s+d: node/);
  expect(configs.get("c1")).not.toMatch(/: (storage|gpu)/);
  expect(warnings).toEqual([]);
});

test("a group without a folder is refused", async () => {
  await expect(load(["storge"])).rejects.toThrow(
    /nodes\[1\].groups: "storge".*did you mean storage/,
  );
});

test("a group without nodes is a warning", async () => {
  expect((await load(["gpu"])).warnings).toEqual([
    "patches/groups/storage: no node is in the group storage",
  ]);
});

test("a patch that sets the installer image is a warning", async () => {
  const patch = { "patches/groups/gpu/b.yaml": "machine: { install: { image: a.example/b:v1 } }" };
  expect((await load(["storage", "gpu"], patch)).warnings).toEqual([
    expect.stringContaining("patches/groups/gpu/b.yaml: sets the installer image"),
  ]);
});
