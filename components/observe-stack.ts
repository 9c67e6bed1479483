/** What the program does before it registers the cluster: load, observe and plan. */
import * as pulumi from "@pulumi/pulumi";
import { UserError } from "../clients/errors.ts";
import { openStack, readStack, type Stack } from "../config/load.ts";
import { isKey, typed } from "../config/schema.ts";
import type { Bundle } from "../config/secrets.ts";
import { type PlannedStack, planStack, type Survey, startSurvey } from "../rollout/plan-stack.ts";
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
    const { stack, survey, newMachines } = await openAndSurvey(root, await loadStack(root));
    const mode = pulumi.runtime.isDryRun() ? "preview" : "up";
    const planned = await planStack(stack, mode, survey);

    const plan = { ...planned.plan, newMachines };
    // Otherwise a preview reports later, when Pulumi has shown what it recorded.
    if (mode === "up" || plan.refusals.length > 0) reportPlan(plan);
    return { ...planned, plan };
  } catch (error) {
    // A RunError is printed without a stack trace.
    throw error instanceof UserError ? new pulumi.RunError(error.message) : error;
  }
}

async function loadStack(root: string): Promise<Stack> {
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

  return readStack(root, `Pulumi.${pulumi.getStack()}.yaml`, Object.fromEntries(values));
}

async function openAndSurvey(root: string, declared: Stack) {
  const log = (line: string) => void pulumi.log.info(line, undefined, undefined, true);
  let survey: Survey | undefined;
  const onSecrets = async (bundle: Bundle) => {
    // Machines that this program creates cannot be observed yet.
    if (!declared.machines) survey = await startSurvey(declared, bundle, { log });
  };
  const stack = await openStack(root, declared, { onSecrets });
  for (const warning of stack.warnings) pulumi.log.warn(warning);

  const newMachines = stack.machines ? await makeMachines(root, stack.machines) : [];
  survey ??= await startSurvey(stack, stack.bundle, { log });
  return { stack, survey, newMachines };
}
