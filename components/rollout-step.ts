import { randomUUID } from "node:crypto";
import type * as pulumi from "@pulumi/pulumi";
import type { Credentials } from "../lib/clients/credentials.ts";
import type { PlannedStack } from "../lib/operations/plan-stack.ts";
import { type ClusterSettings, isControlPlane } from "../lib/rollout/model/declared.ts";
import { type StepInput, splitSettings } from "../lib/rollout/model/step.ts";
import { onlyRunsPlannedWork, type PlannedStep, stepsOf } from "../lib/rollout/plan/steps.ts";
import { awaitOutput } from "./program/await-output.ts";
import { Step, type Trigger } from "./step.ts";
import { secretsToHide } from "./step-secrets.ts";

/** What all steps of one run's rollout share. */
export interface Rollout {
  readonly cluster: ClusterSettings;
  /** The credentials for the Talos API. */
  readonly credentials: pulumi.Input<Credentials>;
  /** The source of the secret values that a step must not print. */
  readonly stack: Parameters<typeof secretsToHide>[0];
  /** The releases that this run has changed so far, or would change if it is a preview. */
  readonly changedReleases: Set<string>;
  /** Returns a step's input, and what the plan allows the step to do. */
  stepNamed(name: string): PlannedStep;
}

/** Divides a plan's work among the steps. It creates no resource. */
export function rolloutOf(
  { stack, declared, plan }: PlannedStack,
  credentials: pulumi.Input<Credentials>,
): Rollout {
  const runId = randomUUID();
  const changedReleases = new Set<string>();
  const stepNamed = (name: string) => {
    const step = stepsOf(declared, plan, runId, [...changedReleases]).find(
      (each) => each.name === name,
    );
    if (!step) throw new Error(`the plan has no step ${name}`);
    return step;
  };
  return { cluster: declared.cluster, credentials, stack, changedReleases, stepNamed };
}

/** The arguments of {@link RolloutStep}. */
export type RolloutStepArgs = StepInput & { readonly rollout: Rollout };

/** A step that `lib/rollout/apply.ts` runs. */
export class RolloutStep extends Step {
  /** What the step is to bring about. It may hold secrets. */
  readonly input: StepInput;

  constructor(name: string, args: RolloutStepArgs, opts?: pulumi.CustomResourceOptions) {
    const { rollout, ...input } = args;
    const { credentials, stack } = rollout;
    const { approval } = rollout.stepNamed(name);
    const when = onlyRunsPlannedWork(input) ? "planned" : "new-or-changed";
    const trigger: Trigger = input.kind === "backup" ? { when: "new" } : { when, approval };

    const [cluster, settings] = splitSettings(rollout.cluster);
    const secrets = secretsToHide(stack, { withCaKeys: hasControlPlaneConfig(input) });
    const request = { kind: "rollout", cluster, input, credentials, secrets } as const;
    super(name, { request, settings, trigger }, opts);
    this.input = input;
  }
}

/**
 * Creates a step that verifies releases, once the engine has dealt with them. Only then is it known
 * whether they have changed, and so whether the step has work. The engine decides that, because it
 * also depends on a refresh, an import or an earlier failure.
 *
 * @param installers - The resources that install or update the releases.
 */
export async function createStepAfter(
  installers: readonly pulumi.Resource[],
  name: string,
  rollout: Rollout,
  opts: pulumi.CustomResourceOptions,
): Promise<RolloutStep> {
  // A resource gets its URN when its operation has finished, also in a preview.
  await Promise.all(installers.map(({ urn }) => awaitOutput(urn)));
  return new RolloutStep(name, { ...rollout.stepNamed(name).input, rollout }, opts);
}

const hasControlPlaneConfig = (input: StepInput) =>
  input.kind === "repair" ||
  input.kind === "kubernetes" ||
  ("node" in input && isControlPlane(input.node));
