import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import type { Schematic as Declared } from "../config/schematic.ts";
import { Component } from "./component.ts";

/** A schematic, submitted to Image Factory. Its ID was computed beforehand, and this checks it. */
export class Schematic extends Component {
  constructor(declared: Declared, options?: pulumi.ComponentResourceOptions) {
    super("Schematic", `schematic-${declared.id.slice(0, 12)}`, options);
    const { id } = new talos.imagefactory.Schematic(
      `schematic-${declared.id.slice(0, 12)}`,
      { schematic: declared.text },
      this.child,
    );
    id.apply((answered) => {
      // In a preview the factory is not asked.
      if (!answered || answered === declared.id) return;
      throw new pulumi.RunError(
        `${declared.file}: Image Factory keeps it as ${answered}, and not as ${declared.id}. Quote values that look like numbers or words such as yes.`,
      );
    });
    this.registerOutputs({ id });
  }
}
