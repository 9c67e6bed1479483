import { randomUUID } from "node:crypto";
import type * as pulumi from "@pulumi/pulumi";
import type { Credentials } from "../lib/clients/credentials.ts";
import type { PlannedStack } from "../lib/operations/plan-stack.ts";
import { type ClusterSettings, isControlPlane } from "../lib/rollout/model/declared.ts";
import { type Approval, type StepInput, splitSettings } from "../lib/rollout/model/step.ts";
import { onlyRunsPlannedWork, stepsOf } from "../lib/rollout/plan/steps.ts";
import { Step, type Trigger } from "./step.ts";
import { secretsToHide } from "./step-secrets.ts";

/** What all steps of one run's rollout share. */
export interface Rollout {
  readonly cluster: ClusterSettings;
  /** The credentials for the Talos API. */
  readonly credentials: pulumi.Input<Credentials>;
  /** The source of the secret values that a step must not print. */
  readonly stack: Parameters<typeof secretsToHide>[0];
  /**
   * What the plan allows each step to do, by the step's name. A step without work has no approval.
   */
  readonly approvals: ReadonlyMap<string, Approval | undefined>;
}

/** Divides a plan's work among the steps. It creates no resource. */
export function rolloutOf(
  { stack, declared, plan }: PlannedStack,
  credentials: pulumi.Input<Credentials>,
): Rollout {
  const steps = stepsOf(declared, plan, randomUUID());
  const approvals = new Map(steps.map(({ name, approval }) => [name, approval]));
  return { cluster: declared.cluster, credentials, stack, approvals };
}

/** The arguments of {@link RolloutStep}. */
export type RolloutStepArgs = StepInput & { readonly rollout: Rollout };

/** A step that `lib/rollout/apply.ts` runs. */
export class RolloutStep extends Step {
  /** What the step is to bring about. It may hold secrets. */
  readonly input: StepInput;

  constructor(name: string, args: RolloutStepArgs, opts?: pulumi.CustomResourceOptions) {
    const { rollout, ...input } = args;
    const { credentials, stack, approvals } = rollout;
    if (!approvals.has(name)) throw new Error(`the plan has no step ${name}`);
    const when = onlyRunsPlannedWork(input) ? "planned" : "new-or-changed";
    const trigger: Trigger =
      input.kind === "backup" ? { when: "new" } : { when, approval: approvals.get(name) };

    const [cluster, settings] = splitSettings(rollout.cluster);
    const secrets = secretsToHide(stack, { withCaKeys: hasControlPlaneConfig(input) });
    const request = { kind: "rollout", cluster, input, credentials, secrets } as const;
    super(name, { request, settings, trigger }, opts);
    this.input = input;
  }
}

const hasControlPlaneConfig = (input: StepInput) =>
  input.kind === "repair" ||
  input.kind === "kubernetes" ||
  ("node" in input && isControlPlane(input.node));
