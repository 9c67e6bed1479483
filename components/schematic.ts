import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import type { DeclaredSchematic } from "../lib/config/machines/schematic.ts";
import { fromState, schematicResultFormat } from "../lib/steps/stored.ts";
import { UserError } from "../lib/util/errors.ts";
import { throwForPulumi } from "./program/log.ts";
import { Step } from "./step.ts";

/** The arguments of {@link Schematic}. */
export interface SchematicArgs {
  /** The schematic, with the ID that was computed from its text. */
  readonly schematic: DeclaredSchematic;
  /** The Image Factory that the Talos provider is configured with. */
  readonly imageFactoryUrl: string;
  /** The secret values that a step must not print. */
  readonly secrets: readonly string[];
}

/**
 * The Talos plugin 0.8.1 silently drops these keys, which came after Image Factory 1.1.0. A step
 * submits the schematics that have them.
 */
const keysUnknownToPlugin = /^ +(embeddedMachineConfiguration|enrollKeys|diskImage):/m;

/** Submits a schematic to Image Factory, and checks that it gets the expected ID. */
export class Schematic extends pulumi.ComponentResource {
  /** The ID that Image Factory assigned. */
  readonly id: pulumi.Output<string>;
  /** This component, once its ID has been checked. Whatever installs its image depends on this. */
  readonly verified: pulumi.Input<pulumi.Resource>;

  constructor(name: string, args: SchematicArgs, opts?: pulumi.ComponentResourceOptions) {
    super("phoebe:index:Schematic", name, {}, opts);
    const { schematic, imageFactoryUrl, secrets } = args;
    const { text } = schematic;

    if (keysUnknownToPlugin.test(text)) {
      const request = { kind: "schematic", imageFactoryUrl, text, secrets } as const;
      const trigger = { when: "new-or-changed" } as const;
      const { stdout } = new Step(name, { request, trigger }, { parent: this });
      this.id = pulumi.unsecret(stdout).apply((json) => fromState(schematicResultFormat, json).id);
    } else {
      // Submit the schematic again when the URL changes. The URL is a setting of the provider, so
      // changing it would not otherwise affect this resource.
      const options = { parent: this, replacementTrigger: imageFactoryUrl };
      this.id = new talos.imagefactory.Schematic(name, { schematic: text }, options).id;
    }

    // A preview does not contact Image Factory.
    this.verified = pulumi.runtime.isDryRun()
      ? this
      : this.id.apply<pulumi.Resource>((id) => {
          checkId(args, id);
          return this;
        });
    this.registerOutputs({ id: this.id });
  }
}

function checkId(
  { schematic: { file, id }, imageFactoryUrl }: SchematicArgs,
  actual: string,
): void {
  if (actual === id) return;
  const error = new UserError(
    `${file}: Image Factory assigned the ID ${actual} instead of ${id}, so no node was changed. ` +
      `To see what it stored differently, open ${imageFactoryUrl}/schematics/${actual}\n` +
      "Before version 1.9, Image Factory stores a value of several lines differently if it starts " +
      "with white space, or a line ends with a space. Remove that white space, or update the factory.",
  );
  throwForPulumi(error);
}
