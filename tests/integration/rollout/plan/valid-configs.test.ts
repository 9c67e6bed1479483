/** Valid configs must not be refused: each is planned as the first config of a new cluster. */

import { globSync } from "node:fs";
import { expect, test } from "vitest";
import { readStack, type Stack } from "../../../../lib/config/load.ts";
import { readStackFile } from "../../../../lib/config/settings.ts";
import { defaultSettings, project } from "../../../support/project.ts";
import { codeBlocks } from "../../../unit/docs/pages.ts";
import { findingsOf, root } from "../../../unit/rollout/plan/valid-configs.fixtures.ts";

const configsOf = (stack: Stack) => [...stack.configs.values()];

test.each(globSync("Pulumi.*.yaml", { cwd: root }))("the example stack %s", async (file) => {
  expect(findingsOf(configsOf(await readStack(root, file, readStackFile(root, file))))).toEqual([]);
});

// A quote is the output of a run, and can hold several files.
const patches = codeBlocks.filter(
  ({ text, isQuote }) => !isQuote && /^(apiVersion: v1alpha1|machine:|cluster:)$/m.test(text),
);
test.each(patches.map(({ location, text }) => [location, text]))(
  "the patch in %s",
  async (_, text) => {
    const settings = {
      ...defaultSettings,
      talosContract: "v1.14",
      nodes: defaultSettings.nodes.slice(0, 1),
    };
    const folder = project({ "patches/controller/example.yaml": text });
    expect(findingsOf(configsOf(await readStack(folder, "Pulumi.home.yaml", settings)))).toEqual(
      [],
    );
  },
);
