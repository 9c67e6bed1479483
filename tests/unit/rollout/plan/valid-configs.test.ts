/** Valid configs must not be refused: each is planned as the first config of a new cluster. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { readStack, type Stack } from "../../../../lib/config/load.ts";
import { readStackFile } from "../../../../lib/config/settings.ts";
import { staticAddressesIn } from "../../../../lib/machine-config/network.ts";
import { roleIn } from "../../../../lib/machine-config/parse.ts";
import type { NodeSpec } from "../../../../lib/rollout/model/declared.ts";
import { checkAddressSource } from "../../../../lib/rollout/validation/addresses.ts";
import { configEditOf, mergeFindings } from "../../../../lib/rollout/validation/config-edit.ts";
import { checkEncryption } from "../../../../lib/rollout/validation/encryption.ts";
import { checkFirewall } from "../../../../lib/rollout/validation/firewall.ts";
import { defaultSettings, project } from "../../../project.ts";
import { Simulation } from "../../../simulation/simulation.ts";
import { codeBlocks } from "../../docs/pages.ts";

const root = join(import.meta.dirname, "../../../..");

function findingsOf(configs: readonly string[]) {
  const declared = new Simulation({ controlPlane: 1 }).stack.declare();
  const nodes = configs.map(
    (machineConfig, index): NodeSpec => ({
      ...(declared.nodes[0] as NodeSpec),
      hostname: `n${index}`,
      address: staticAddressesIn(machineConfig)[0] ?? `192.0.2.${index + 1}`,
      role: roleIn(machineConfig),
      machineConfig,
    }),
  );
  const observed = {
    nodes: new Map(nodes.map(({ hostname }) => [hostname, { state: "maintenance" } as const])),
    api: { state: "unknown", reason: "" } as const,
  };
  const edits = nodes.flatMap((node) => configEditOf(node, { ...declared, nodes }, observed) ?? []);
  expect(edits.length).toBeGreaterThan(0);
  const checks = [checkAddressSource, checkEncryption, checkFirewall];
  return mergeFindings(edits.flatMap((edit) => checks.map((check) => check(edit))));
}

const configsOf = (stack: Stack) => [...stack.configs.values()];
const none = { refusals: [], warnings: [] };

test.each(globSync("Pulumi.*.yaml", { cwd: root }))("the example stack %s", async (file) => {
  expect(findingsOf(configsOf(await readStack(root, file, readStackFile(root, file))))).toEqual(
    none,
  );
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
      none,
    );
  },
);

test.each(globSync("tests/unit/setup/import/**/clusterconfig", { cwd: root }))(
  "the imported %s",
  (folder) => {
    const files = globSync(join(root, folder, "*.yaml"));
    expect(findingsOf(files.map((file) => readFileSync(file, "utf8"))).refusals).toEqual([]);
  },
);
