import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import type { Schematic as DeclaredSchematic } from "../config/schematic.ts";
import { Component } from "./component.ts";

export interface SchematicArgs {
  /** The schematic, with the ID that was computed from its text. */
  readonly schematic: DeclaredSchematic;
}

/** Submits a schematic to Image Factory, and checks that it gets the expected ID. */
export class Schematic extends Component {
  constructor(name: string, { schematic }: SchematicArgs, opts?: pulumi.ComponentResourceOptions) {
    super("Schematic", name, opts);
    const { id } = new talos.imagefactory.Schematic(
      name,
      { schematic: schematic.text },
      this.child,
    );
    id.apply((actual) => checkId(schematic, actual));
    this.registerOutputs({ id });
  }
}

function checkId({ file, id }: DeclaredSchematic, actual: string | undefined): void {
  // A preview does not contact Image Factory.
  if (!actual || actual === id) return;
  throw new pulumi.RunError(
    `${file}: Image Factory assigned the ID ${actual} instead of ${id}. ` +
      "Quote values that look like numbers or booleans, such as yes.",
  );
}
