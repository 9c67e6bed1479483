import { applyStep } from "../../../lib/rollout/apply.ts";
import { stepsOf } from "../../../lib/rollout/plan/steps.ts";
import type { Simulation } from "../simulation.ts";
import { planRun } from "./plan-run.ts";

/** Simulates `pulumi up --target`: applies one node's steps without their dependencies. */
export function targetedUp(sim: Simulation, hostname: string) {
  return sim.command(async (context) => {
    const declared = sim.stack.declare();
    const { plan } = await planRun(context, declared, "up");
    for (const step of stepsOf(declared, plan, "targeted")) {
      if ("applies" in step) continue;
      const { input, approval } = step;
      if ("node" in input && input.node.hostname === hostname)
        await applyStep(context, input, approval, undefined);
    }
  });
}
