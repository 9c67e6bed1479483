/** What `phoebe remove-node` refuses before it contacts any machine. */

import { expect, test } from "vitest";
import { defaultSettings, stackFile } from "../../support/project.ts";
import { cliProject } from "./phoebe.ts";

// Loopback addresses and a short timeout, in case a refusal is missing.
const nodes = defaultSettings.nodes.map((node, index) => ({
  ...node,
  address: `127.0.0.${index + 2}`,
}));
const files = { "Pulumi.home.yaml": stackFile({ nodes, nodeTimeout: 5 }) };

test.each([[[]], [["--reset", "--lost"]]])("the options %j are ambiguous", async (options) => {
  const { stderr } = await cliProject(files).run("remove-node", "w9", "--yes", ...options);
  expect(stderr).toContain("Use --reset to wipe the machine, or --lost");
});
