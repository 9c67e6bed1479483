/** What the program does before it registers the cluster: load, observe and plan. */
import * as pulumi from "@pulumi/pulumi";
import { UserError } from "../clients/errors.ts";
import { type OpenedStack, openStack, readStack } from "../config/load.ts";
import { isKey, typed } from "../config/schema.ts";
import { type PlannedStack, planStack } from "../rollout/plan-stack.ts";
import { makeMachines } from "./machines.ts";
import { reportPlan } from "./report.ts";

/** The stack's keys have this prefix, whatever the project is called. */
const prefix = "phoebe:";

/**
 * Loads the selected stack and compares it with the cluster, without changing the cluster.
 *
 * @param root - The folder of `Pulumi.yaml`.
 * @throws {pulumi.RunError} For invalid files, and for changes that the plan refuses.
 */
export async function observeStack(root: string): Promise<PlannedStack> {
  try {
    const stack = await loadStack(root);
    const newMachines = stack.machines ? await makeMachines(root, stack.machines) : [];
    const mode = pulumi.runtime.isDryRun() ? "preview" : "up";
    const planned = await planStack(stack, mode, {
      log: (line) => void pulumi.log.info(line, undefined, undefined, true),
    });

    const plan = { ...planned.plan, newMachines };
    // Otherwise a preview reports later, when Pulumi has shown what it recorded.
    if (mode === "up" || plan.refusals.length > 0) reportPlan(plan);
    return { ...planned, plan };
  } catch (error) {
    // A RunError is printed without a stack trace.
    throw error instanceof UserError ? new pulumi.RunError(error.message) : error;
  }
}

async function loadStack(root: string): Promise<OpenedStack> {
  const config = Object.entries(pulumi.runtime.allConfig());
  const values = config
    .filter(([key]) => key.startsWith(prefix))
    .map(([key, value]) => [key.slice(prefix.length), typed(key.slice(prefix.length), value)]);

  const projectPrefix = `${pulumi.getProject()}:`;
  for (const [key] of projectPrefix === prefix ? [] : config) {
    if (!key.startsWith(projectPrefix) || !isKey(key.slice(projectPrefix.length))) continue;
    pulumi.log.warn(
      `${key} is not read here: the cluster's keys begin with ${prefix}, whatever the project is called`,
    );
  }

  const stack = await openStack(
    root,
    await readStack(root, `Pulumi.${pulumi.getStack()}.yaml`, Object.fromEntries(values)),
  );
  for (const warning of stack.warnings) pulumi.log.warn(warning);
  return stack;
}
