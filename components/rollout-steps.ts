import { randomUUID } from "node:crypto";
import type * as pulumi from "@pulumi/pulumi";
import type { Credentials } from "../lib/clients/credentials.ts";
import type { PlannedStack } from "../lib/operations/plan-stack.ts";
import { isControlPlane } from "../lib/rollout/model/declared.ts";
import type { StepInput } from "../lib/rollout/model/step.ts";
import { onlyRunsPlannedWork, stepsOf } from "../lib/rollout/plan/steps.ts";
import type { StepArgs, Trigger } from "./step.ts";
import { secretsToHide } from "./step-secrets.ts";

/** Returns the arguments for a step of the rollout, such as `repair` or `<hostname>-config`. */
export type RolloutSteps = (name: string) => StepArgs;

/** Turns a plan into the arguments of the rollout's steps. It creates no resource. */
export function rolloutSteps(
  { stack, declared, plan }: PlannedStack,
  credentials: pulumi.Input<Credentials>,
): RolloutSteps {
  const steps = stepsOf(declared, plan, randomUUID());
  return (name) => {
    const step = steps.find((each) => each.name === name);
    if (!step) throw new Error(`the rollout has no step ${name}`);
    const { input, approval } = step;
    const trigger: Trigger =
      input.kind === "backup"
        ? { when: "new" }
        : { when: onlyRunsPlannedWork(input) ? "changed" : "new-or-changed", approval };
    const request = {
      kind: "rollout",
      cluster: declared.cluster,
      input,
      credentials,
      secrets: secretsToHide(stack, { withCaKeys: configuresControlPlane(input) }),
    } as const;
    return { request, trigger };
  };
}

const configuresControlPlane = (input: StepInput) =>
  input.kind === "repair" || (input.kind === "config" && isControlPlane(input.node));
