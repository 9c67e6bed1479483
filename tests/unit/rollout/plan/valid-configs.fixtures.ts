/** Shared by the unit and integration tests named valid-configs.test.ts. */

import { join } from "node:path";
import { expect } from "vitest";
import { staticAddressesIn } from "../../../../lib/machine-config/network.ts";
import { roleIn } from "../../../../lib/machine-config/parse.ts";
import type { NodeSpec } from "../../../../lib/rollout/model/declared.ts";
import { checkAddressSource } from "../../../../lib/rollout/validation/addresses.ts";
import { configEditOf } from "../../../../lib/rollout/validation/config-edit.ts";
import { checkEncryption } from "../../../../lib/rollout/validation/encryption.ts";
import { checkFirewall } from "../../../../lib/rollout/validation/firewall.ts";
import { Simulation } from "../../../simulation/simulation.ts";

export const root = join(import.meta.dirname, "../../../..");

export function findingsOf(configs: readonly string[]) {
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
  return edits.flatMap((edit) => checks.flatMap((check) => check(edit)));
}
