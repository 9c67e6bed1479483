import { Command } from "@pulumi/command/local/command.js";
import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import type { Schematic as DeclaredSchematic } from "../lib/config/machines/schematic.ts";
import { UserError } from "../lib/util/errors.ts";
import { Component } from "./component.ts";
import { throwForPulumi } from "./program/log.ts";
import { stepCommands } from "./steps/step-command.ts";

/** The arguments of {@link Schematic}. */
export interface SchematicArgs {
  /** The schematic, with the ID that was computed from its text. */
  readonly schematic: DeclaredSchematic;
  /** The Image Factory that the Talos provider is configured with. */
  readonly imageFactoryUrl: string;
}

/** The Talos plugin 0.8.1 silently drops these keys, which came after Image Factory 1.1.0. */
const keysUnknownToPlugin = /^ +(embeddedMachineConfiguration|enrollKeys|diskImage):/m;

/** Submits a schematic to Image Factory, and checks that it gets the expected ID. */
export class Schematic extends Component {
  /** The ID that Image Factory assigned. */
  readonly id: pulumi.Output<string>;
  /** This component, once its ID has been checked. Whatever installs its image depends on this. */
  readonly verified: pulumi.Input<pulumi.Resource>;

  constructor(name: string, args: SchematicArgs, opts?: pulumi.ComponentResourceOptions) {
    super("Schematic", name, opts);
    this.id = this.#submit(name, args);
    // A preview does not contact Image Factory.
    this.verified = pulumi.runtime.isDryRun()
      ? this
      : this.id.apply<pulumi.Resource>((id) => {
          checkId(args, id);
          return this;
        });
    this.registerOutputs({ id: this.id });
  }

  #submit(name: string, { schematic: { text }, imageFactoryUrl }: SchematicArgs) {
    if (!keysUnknownToPlugin.test(text))
      return new talos.imagefactory.Schematic(name, { schematic: text }, this.childOptions).id;

    const stdin = JSON.stringify({ imageFactoryUrl, text });
    return new Command(
      name,
      { create: stepCommands.schematic, stdin, logging: "stderr" },
      this.childOptions,
    ).stdout;
  }
}

function checkId(
  { schematic: { file, id }, imageFactoryUrl }: SchematicArgs,
  actual: string,
): void {
  if (actual === id) return;
  const error = new UserError(
    `${file}: Image Factory assigned the ID ${actual} instead of ${id}, so no node was changed. ` +
      `To see what it stored differently, open ${imageFactoryUrl}/schematics/${actual}`,
  );
  throwForPulumi(error);
}
