import { randomUUID } from "node:crypto";
import { UserError } from "../clients/errors.ts";
import { applyStep } from "./apply.ts";
import type { Context } from "./context.ts";
import type { Declared } from "./declared.ts";
import { formatFinding, formatRefusals } from "./format.ts";
import { planRun } from "./plan-run.ts";
import { stepsOf } from "./steps.ts";

/** Runs one node's steps of `pulumi up`, with the same plan and gates. */
export async function reconfigure(
  context: Context,
  declared: Declared,
  hostname = "",
): Promise<void> {
  const hostnames = declared.nodes.map((node) => node.hostname);
  if (!hostnames.includes(hostname))
    throw new UserError(`Name one of the nodes: ${hostnames.join(", ")}.`);

  const { plan, observed } = await planRun(context, declared, "up");
  const refusals = [
    ...plan.refusals,
    ...plan.blocked.filter((block) => block.hostnames.includes(hostname)),
  ];
  if (refusals.length > 0) throw new UserError(formatRefusals(refusals));
  // Only Pulumi's record can tell a new machine from one that lost its config.
  if (observed.nodes.get(hostname)?.state === "maintenance") {
    throw new UserError(`${hostname} is in maintenance mode. Only pulumi up installs a node.`);
  }

  for (const warning of plan.warnings) context.log(`Warning: ${formatFinding(warning)}`);
  for (const { input, approval } of stepsOf(declared, plan, randomUUID())) {
    if ("node" in input && input.node.hostname === hostname)
      await applyStep(context, input, approval, undefined);
  }
}
