/** Holds the simulation's model to the Talos contract. */
import { expect, test } from "vitest";
import type { Context } from "../../../lib/rollout/model/context.ts";
import type { NodeSpec } from "../../../lib/rollout/model/declared.ts";
import { contract } from "../../talos-contract/contract.ts";
import { initialVersions, type Subject, simulatedVersions } from "../../talos-contract/subject.ts";
import { Simulation } from "../simulation.ts";
import { parseConfig, patchConfig } from "./machine-config.ts";

function subjectOf(sim: Simulation, { talos, clock, signal }: Context): Subject {
  const [c1, c2, c3, w1] = sim.stack.declare().nodes as [NodeSpec, NodeSpec, NodeSpec, NodeSpec];
  return {
    c1,
    c2,
    c3,
    w1,
    talos,
    versions: simulatedVersions,
    folder: "backups",
    configWith: ({ machineConfig }, patch) => patchConfig(parseConfig(machineConfig), patch).text,
    power: async ({ hostname }, state) =>
      sim.cluster.setMachineFault("powerOff", sim.machine(hostname), state === "off"),
    async withoutRegistry({ hostname }, during) {
      const end = sim.inject("pullFails", hostname);
      await during();
      end();
    },
    async eventually(attempt) {
      for (const deadline = clock.now() + 300; clock.now() < deadline;) {
        try {
          return await attempt();
        } catch {
          await clock.sleep(1, signal);
        }
      }
      return attempt();
    },
  };
}

test.each([0, 1, 2])(
  "the model keeps the Talos contract, with the timing of seed %i",
  async (seed) => {
    const sim = new Simulation({ workers: 1, seed, stack: initialVersions });
    // `sim.command` would apply the oracle's verdict, but the contract is unsafe on purpose.
    const run = sim.user.command(sim.stack.declare(), async (context) => {
      const subject = subjectOf(sim, context);
      for (const [title, check] of contract) {
        await check(subject).catch((cause) => {
          throw new Error(title, { cause });
        });
      }
    });
    expect(await sim.cluster.scheduler.run(run)).toBe(true);
    expect(await run).toMatchObject({ outcome: "succeeded" });
  },
);
