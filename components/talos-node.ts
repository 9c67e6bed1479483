import * as pulumi from "@pulumi/pulumi";
import type { DeclaredNode, OpenedStack } from "../config/load.ts";
import { reconfigureInput, upgradeTalosInput } from "../operations/inputs.ts";
import { Script } from "./script.ts";

/**
 * One node, for the reader of the resource tree. What comes after what is between its scripts and those of other nodes:
 * the control plane's Kubernetes is upgraded between the two.
 */
export class TalosNode extends pulumi.ComponentResource {
  readonly #stack: OpenedStack;
  readonly #node: DeclaredNode;
  readonly #credentials: pulumi.Input<string>;
  readonly #unfinished: string | undefined;
  readonly #options: pulumi.CustomResourceOptions;

  constructor(
    stack: OpenedStack,
    node: DeclaredNode,
    { credentials, unfinished }: { credentials: pulumi.Input<string>; unfinished?: string },
    options: { parent: pulumi.Resource },
  ) {
    super("phoebe:TalosNode", node.hostname, {}, options);
    this.#stack = stack;
    this.#node = node;
    this.#credentials = credentials;
    this.#unfinished = unfinished;
    this.#options = { parent: this };
    this.registerOutputs();
  }

  /** Brings a control plane node to the declared Talos. A new one is installed with that. */
  upgrade(dependsOn: pulumi.Resource[], isNew: boolean): Script {
    const input = upgradeTalosInput(this.#stack, this.#node);
    const args = { verb: "upgrade-talos", input, credentials: this.#credentials, isDone: isNew };
    return new Script(`talos-${this.#node.hostname}`, args, { ...this.#options, dependsOn });
  }

  /** Brings it to its declared machine configuration. A worker first gets the declared Talos. */
  configure(dependsOn: pulumi.Resource[]): Script {
    const input = reconfigureInput(this.#stack, this.#node, this.#unfinished);
    const args = { verb: "reconfigure", input, secret: true, credentials: this.#credentials };
    return new Script(`configuration-${this.#node.hostname}`, args, {
      ...this.#options,
      dependsOn,
    });
  }
}
