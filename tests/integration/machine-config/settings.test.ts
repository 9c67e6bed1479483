import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { isKnownKind } from "../../../lib/machine-config/lookup.ts";
import { runTool } from "../../support/programs.ts";
import { project } from "../../support/project.ts";

test("the table has every document kind of the pinned Talos", async () => {
  // talosctl writes a page for each kind, and one with the title Config for v1alpha1.
  const folder = project();
  await runTool("talosctl", ["docs", "--config", folder]);
  const kinds = globSync("*/*.md", { cwd: folder })
    .filter((file) => !/^v1alpha1\/|_index\.md$/.test(file))
    .map((file) => /^title: (.*)$/m.exec(readFileSync(join(folder, file), "utf8"))?.[1] ?? file);

  expect(kinds).toContain("KubeletConfig");
  expect(
    kinds.filter((kind) => !isKnownKind(kind)),
    "see CONTRIBUTING.md#support-a-new-minor-version",
  ).toEqual([]);
});
