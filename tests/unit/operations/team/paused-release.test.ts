import { expect, test } from "vitest";
import { readApps } from "../../../../lib/config/apps/read.ts";
import type { Stack } from "../../../../lib/config/load.ts";
import { finishedOf } from "../../../../lib/operations/team/follows.ts";
import { project } from "../../../support/project.ts";

test("a run has not passed the version or the values of a release that is paused", () => {
  const root = project({
    "shared/a/b/release.yaml":
      "chart: c\nversion: 2.0.0\nrepository: https://helm.example\nlifecycle: managed\n",
    "own/a/b/release.yaml": "paused: true\n",
  });
  const stack = { ...readApps(root, ["shared", "own"]), nodes: [] } as unknown as Stack;
  const values = "shared/a/b/values.yaml";
  const previous = {
    files: { [values]: "old", patch: "old" },
    before: {},
    talos: [],
    kubernetes: "v1.37.3",
    charts: { "a/b": "1.0.0" },
  };
  expect(finishedOf(stack, { [values]: "new", patch: "new" }, previous)).toMatchObject({
    files: { [values]: "old", patch: "new" },
    charts: previous.charts,
  });
});
