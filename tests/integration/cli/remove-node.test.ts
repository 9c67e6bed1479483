/** What `phoebe remove-node` refuses before it contacts any machine. */

import { execa } from "execa";
import { expect, test } from "vitest";
import { loopbackAddresses } from "../../support/loopback.ts";
import { defaultSettings, stackFile } from "../../support/project.ts";
import { cliProject } from "../../unit/cli/phoebe.ts";

// Loopback addresses and a short timeout, in case a refusal is missing.
const nodes = defaultSettings.nodes.map((node, index) => ({
  ...node,
  address: index === 0 ? "127.0.0.1" : loopbackAddresses.unused,
}));
const files = { "Pulumi.home.yaml": stackFile({ nodes, nodeTimeout: 5 }) };

test("a node that is still declared is not removed", async () => {
  const { stdout: bundle } = await execa`talosctl gen secrets --output-file -`;
  const { run } = cliProject(
    { ...files, "talsecret.yaml": bundle },
    { kubectl: "echo Client Version: v1.37.3" },
  );
  expect(await run("remove-node", "w1", "--reset", "--yes", "--stack", "home")).toMatchObject({
    exitCode: 1,
    stderr: expect.stringContaining("w1 is declared"),
  });
});
