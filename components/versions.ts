import * as pulumi from "@pulumi/pulumi";
import type { Declared, NodeImage } from "../lib/rollout/model/declared.ts";
import { redactValues } from "../lib/util/redact.ts";

/** The arguments of {@link Versions}. */
export type VersionsArgs = Pick<Declared, "nodes" | "kubernetesVersion">;

/**
 * Has the declared versions and schematics as plain inputs, so that Pulumi shows which of them
 * change. The steps cannot show that, because their inputs are secret.
 *
 * `TalosCluster` and `TalosNode` do not take these inputs, for two reasons. Pulumi records a
 * component before its children, and so would call a node "updated" that a stopped run never
 * reached. And `[diff: …]` would push their progress out of a terminal with 100 columns.
 */
export class Versions extends pulumi.ComponentResource {
  constructor(name: string, args: VersionsArgs, opts?: pulumi.ComponentResourceOptions) {
    const inputs = {
      talos: commonOrByHostname(args.nodes, ({ talosVersion }) => talosVersion),
      schematic: commonOrByHostname(args.nodes, ({ schematicId }) => schematicId.slice(0, 12)),
      kubernetes: args.kubernetesVersion,
    };
    // Any setting can be a `secure:` value.
    super("phoebe:index:Versions", name, redactValues(inputs), opts);
    this.registerOutputs();
  }
}

/** Returns the value that all nodes share, or else each node's value by hostname. */
function commonOrByHostname(nodes: readonly NodeImage[], read: (node: NodeImage) => string) {
  const [common, ...others] = new Set(nodes.map(read));
  if (others.length === 0) return common;
  return Object.fromEntries(nodes.map((node) => [node.hostname, read(node)]));
}
