import { randomUUID } from "node:crypto";
import { Command } from "@pulumi/command/local/command.js";
import * as pulumi from "@pulumi/pulumi";
import type { Credentials } from "../../lib/clients/credentials.ts";
import { type Declared, isControlPlane } from "../../lib/rollout/model/declared.ts";
import type { Plan } from "../../lib/rollout/model/plan.ts";
import type { RecordedStep } from "../../lib/rollout/plan/recorded.ts";
import { onlyRunsPlannedWork, type Step, stepsOf } from "../../lib/rollout/plan/steps.ts";
import type { StepRequest } from "../../lib/steps/node-step.ts";
import { registerSecrets } from "../../lib/util/redact.ts";
import { throwForPulumi } from "../program/log.ts";
import { omitUnsetProperties } from "../unset-properties.ts";
import { runTriggerOptions, stepCommands } from "./step-command.ts";

/** The arguments of {@link StepGraph}. */
export interface StepGraphArgs {
  /** The declared nodes and settings. */
  readonly declared: Declared;
  /** Decides which steps run although their inputs are unchanged. */
  readonly plan: Plan;
  /** Talos API client credentials. */
  readonly credentials: pulumi.Input<Credentials>;
  /** What the steps must not print. */
  readonly secrets: readonly string[];
  /** The private keys among them. Only a step that sends them to a node receives them. */
  readonly privateKeys: readonly string[];
  /** What every step waits for. */
  readonly prerequisites: readonly pulumi.Input<pulumi.Resource>[];
}

type StepOptions = Pick<pulumi.CustomResourceOptions, "parent" | "protect" | "ignoreChanges"> & {
  readonly dependsOn?: readonly pulumi.Resource[];
};

/**
 * Creates the steps of the rollout. A step is one Pulumi `Command`, such as a node's Talos upgrade,
 * and is a child of the component that it belongs to. Deleting a step does nothing.
 *
 * Dependencies connect steps rather than components, because the Kubernetes upgrade has to run
 * between a control plane node's Talos step and its config step.
 */
export class StepGraph {
  readonly #args: StepGraphArgs;
  readonly #steps: ReadonlyMap<string, Step>;
  /** Each step's `Command`, which may be created after those that wait for it. */
  readonly #commands = new Map<string, PromiseWithResolvers<Command>>();
  /**
   * Each step's previous input and result from Pulumi's state, by resource name. A step that will
   * not run has no entry, and a new step has the value `undefined`.
   */
  readonly #recorded = new Map<string, RecordedStep | undefined>();
  readonly #hooks: pulumi.ResourceHook[];

  constructor(name: string, args: StepGraphArgs) {
    this.#args = args;
    this.#steps = new Map(
      stepsOf(args.declared, args.plan, randomUUID()).map((step) => [step.name, step]),
    );
    for (const stepName of this.#steps.keys())
      this.#commands.set(stepName, Promise.withResolvers());
    this.#hooks = pulumi.runtime.isDryRun()
      ? [
          new pulumi.ResourceHook(`${name}-record`, (event) => this.#readPreviousRun(event), {
            onDryRun: true,
          }),
        ]
      : [];
  }

  /** Creates the `Command` for the named step. Every step must be created, in any order. */
  create(stepName: string, { dependsOn = [], ignoreChanges = [], ...opts }: StepOptions): Command {
    const step = this.#steps.get(stepName) as Step;
    const predecessors =
      step.after.length > 0
        ? step.after.map((name) => this.#commandOf(name).promise)
        : this.#args.prerequisites;

    // The approval is what the plan allows this step to do. It is passed in the variable RUN.
    // It is secret because it quotes settings, whose values may come from references.
    const { environment, ...run } = runTriggerOptions(
      step.approval && pulumi.secret(JSON.stringify(step.approval)),
    );
    const inputs = { ...this.#inputsOf(step), environment };
    const resource = new Command(stepName, inputs, {
      ...opts,
      dependsOn: [...predecessors, ...dependsOn],
      ...run,
      ignoreChanges: [...run.ignoreChanges, ...ignoreChanges],
      hooks: { beforeCreate: this.#hooks, beforeUpdate: this.#hooks },
      transformations: [
        mayTakeSnapshot(step) ? omitUnsetProperties("stdout") : omitUnsetProperties(),
      ],
    });
    this.#commandOf(stepName).resolve(resource);
    return resource;
  }

  /** Whether the plan has work for the named step, or for any step that it waits for. */
  hasWorkUpTo(stepName: string): boolean {
    const { approval, after } = this.#steps.get(stepName) as Step;
    return approval !== undefined || after.some((name) => this.hasWorkUpTo(name));
  }

  #commandOf(stepName: string) {
    return this.#commands.get(stepName) as PromiseWithResolvers<Command>;
  }

  /** Returns one output of each of these steps. */
  #outputsOf(steps: readonly Step[], output: "urn" | "stdout"): pulumi.Output<string[]> {
    const commands = steps.map(({ name }) => this.#commandOf(name).promise);
    return pulumi.all(commands.map((promise) => promise.then((command) => command[output])));
  }

  #inputsOf({ input }: Step) {
    const { cluster } = this.#args.declared;
    const withheld = configuresControlPlane(input) ? [] : this.#args.privateKeys;
    const secrets = this.#args.secrets.filter((secret) => !withheld.includes(secret)).sort();
    return {
      // Without `update`, an update runs `create` again.
      ...(onlyRunsPlannedWork(input)
        ? { create: `[ -z "$RUN" ] || ${stepCommands.node}`, update: stepCommands.node }
        : { create: stepCommands.node }),
      // Standard output holds the step's JSON result, so only standard error is displayed.
      logging: "stderr" as const,
      stdin: pulumi
        .secret(this.#args.credentials)
        .apply((credentials) =>
          JSON.stringify({ cluster, input, credentials, secrets } satisfies StepRequest),
        ),
    };
  }

  async #readPreviousRun({ name, oldInputs, oldOutputs }: pulumi.ResourceHookArgs): Promise<void> {
    const read = (value: unknown) =>
      new Promise<string | undefined>((resolve) =>
        pulumi.output(value as string | undefined).apply(resolve),
      );
    const [stdin, stdout] = await Promise.all([read(oldInputs?.stdin), read(oldOutputs?.stdout)]);
    const record = stdout ? JSON.parse(stdout) : undefined;
    const request: StepRequest | undefined = stdin ? JSON.parse(stdin) : undefined;
    // The nodes may still have secrets that are no longer declared.
    registerSecrets(request?.secrets ?? []);
    this.#recorded.set(name, request && { input: request.input, record });
  }

  /** In a preview: calls back with each step's last successful run, once all are registered. */
  onRecorded(callback: (steps: RecordedStep[]) => void): void {
    this.#outputsOf([...this.#steps.values()], "urn").apply(() => {
      const recorded = [...this.#steps.values()].flatMap(({ name, input }) => {
        return this.#recorded.has(name) ? (this.#recorded.get(name) ?? []) : { input };
      });
      try {
        callback(recorded);
      } catch (error) {
        throwForPulumi(error);
      }
    });
  }

  /**
   * An output that resolves once every step that may take an etcd snapshot has run. In a preview,
   * it is unknown if any of them is going to run.
   */
  get snapshotsTaken(): pulumi.Output<unknown> {
    const steps = [...this.#steps.values()].filter(mayTakeSnapshot);
    return pulumi.unsecret(this.#outputsOf(steps, "stdout"));
  }
}

const configuresControlPlane = (input: Step["input"]) =>
  input.kind === "repair" || (input.kind === "config" && isControlPlane(input.node));

/** Without planned work, the Kubernetes step may still finish an upgrade of kube-proxy. */
const mayTakeSnapshot = ({ input, approval }: Step) =>
  approval !== undefined || input.kind === "backup" || input.kind === "kubernetes";
