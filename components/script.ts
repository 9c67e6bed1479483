import { Command } from "@pulumi/command/local/command.js";
import * as pulumi from "@pulumi/pulumi";
import type { PlannedScript } from "../operations/plan.ts";
import type { ScriptInput } from "../operations/run.ts";

export interface ScriptArgs {
  /** The name of the file in operations/. */
  readonly verb: string;
  /** What it is told, as JSON on standard input. Another input runs it again. */
  readonly input: ScriptInput;
  /** Whether a secret is in the input. */
  readonly secret?: boolean;
  /** How it is let in by Talos. */
  readonly credentials: pulumi.Input<string>;
  /** Whether there is nothing to do yet. Then it first runs when its input changes. */
  readonly isDone?: boolean;
}

/** A step that no provider's resource can do: a script of operations/. Deleting it does nothing. */
export class Script extends Command {
  /** In a preview: what `pulumi up` will run this script for, or undefined where it will not. */
  readonly planned: pulumi.Output<PlannedScript | undefined>;

  constructor(
    name: string,
    { verb, input, secret = false, credentials, isDone = false }: ScriptArgs,
    options?: pulumi.CustomResourceOptions,
  ) {
    const text = JSON.stringify(input);
    if (pulumi.runtime.isDryRun())
      hook ??= new pulumi.ResourceHook("plan", plan, { onDryRun: true });
    const hooks = hook ? [hook] : [];
    // The script ends when its parent does, so there must be no shell between it and the plugin.
    const command = `exec node operations/${verb}.ts`;
    super(
      name,
      {
        create: isDone ? "true" : command,
        update: command,
        stdin: secret ? pulumi.secret(text) : text,
        environment: {
          TALOS_CREDENTIALS: credentials,
          NODE_COMPILE_CACHE: "node_modules/.cache/node",
        },
      },
      {
        ...options,
        ignoreChanges: ["create", ...(options?.ignoreChanges ?? [])],
        additionalSecretOutputs: secret ? ["stdin"] : [],
        hooks: { beforeCreate: hooks, beforeUpdate: hooks },
      },
    );
    this.planned = this.urn.apply((urn) =>
      before.has(urn) ? { verb, before: before.get(urn), after: input } : undefined,
    );
  }
}

/** What scripts that will run were told when they last did, by their URNs. */
const before = new Map<string, ScriptInput | undefined>();
let hook: pulumi.ResourceHook | undefined;

async function plan({ urn, oldInputs }: pulumi.ResourceHookArgs): Promise<void> {
  const told = await new Promise<string | undefined>((resolve) =>
    pulumi.output(oldInputs?.stdin).apply(resolve),
  );
  before.set(urn, told && JSON.parse(told));
}
