/** `npm run operation`: one step of `pulumi up` alone, for backups and for what was changed by hand. */
import { Command } from "commander";
import { UserError } from "../config/errors.ts";
import type { DeclaredNode, OpenedStack } from "../config/load.ts";
import * as inputs from "../operations/inputs.ts";
import type { ScriptInput } from "../operations/run.ts";
import { command, openSelectedStack, runScript } from "./stack.ts";

const ofCluster: Record<string, (stack: OpenedStack) => ScriptInput> = {
  "snapshot-etcd": (stack) => inputs.snapshotInput(stack, "by-hand"),
  "upgrade-kubernetes": inputs.upgradeKubernetesInput,
  bootstrap: inputs.bootstrapInput,
  "wait-for-nodes": inputs.waitForNodesInput,
};
const ofNode: Record<string, (stack: OpenedStack, node: DeclaredNode) => ScriptInput> = {
  "upgrade-talos": inputs.upgradeTalosInput,
  reconfigure: inputs.reconfigureInput,
};

await new Command("npm run operation --")
  .showHelpAfterError()
  .description("Runs one step of pulumi up alone. Not while a pulumi up is running.")
  .argument("<verb>", [...Object.keys(ofCluster), ...Object.keys(ofNode)].join(", "))
  .argument("[hostname]", `the node, for ${Object.keys(ofNode).join(" and ")}`)
  .option("--stack <stack>", "the stack; the selected one, if none is named")
  .action((verb: string, hostname: string | undefined, { stack: named }: { stack?: string }) =>
    command(async () => {
      if (!ofCluster[verb] && !ofNode[verb])
        throw new UserError(
          `There is no ${verb}, but ${[...Object.keys(ofCluster), ...Object.keys(ofNode)].join(", ")}.`,
        );
      const stack = await openSelectedStack(named);
      const node = stack.nodes.find((one) => one.hostname === hostname);
      if (ofNode[verb] && !node)
        throw new UserError(
          `${verb} is for one node: ${stack.nodes.map((one) => one.hostname).join(", ")}.`,
        );
      const input = ofNode[verb]
        ? ofNode[verb](stack, node as DeclaredNode)
        : ofCluster[verb]?.(stack);
      return runScript(verb, input as ScriptInput, stack);
    }),
  )
  .parseAsync();
