/** `npm run operation`: a backup, or one node's step of `pulumi up`, through the same plan. */
import { randomUUID } from "node:crypto";
import { Argument, Command } from "commander";
import { UserError } from "../clients/errors.ts";
import { abortOnSignals } from "../clients/system.ts";
import type { OpenedStack } from "../config/load.ts";
import { applyStep } from "../rollout/apply.ts";
import type { Context } from "../rollout/context.ts";
import { declare } from "../rollout/declare.ts";
import { formatRefusals } from "../rollout/format.ts";
import { planRun } from "../rollout/plan-run.ts";
import { connectStack } from "../rollout/plan-stack.ts";
import { takeSnapshot } from "../rollout/snapshot.ts";
import { stepsOf } from "../rollout/steps.ts";
import { command, openSelectedStack } from "./stack.ts";

await new Command("npm run operation --")
  .showHelpAfterError()
  .description(
    "Takes an etcd snapshot, or brings one running node to its declared Talos version and machine config.",
  )
  .addArgument(new Argument("<verb>", "what to do").choices(["snapshot-etcd", "reconfigure"]))
  .argument("[hostname]", "the node to reconfigure")
  .option("--stack <stack>", "the stack; the selected one, if none is named")
  .action((verb: string, hostname: string | undefined, options: { stack?: string }) =>
    command(async () => {
      const stack = await openSelectedStack(options.stack);
      const context = await connectStack(stack, { signal: abortOnSignals() });
      if (verb === "snapshot-etcd") console.log(await takeSnapshot(context, "by-hand"));
      else await reconfigure(context, stack, hostname);
      return 0;
    }),
  )
  .parseAsync();

async function reconfigure(context: Context, stack: OpenedStack, hostname = ""): Promise<void> {
  const hostnames = stack.nodes.map((node) => node.hostname);
  if (!hostnames.includes(hostname))
    throw new UserError(`Name one of the nodes: ${hostnames.join(", ")}.`);

  const declared = declare(stack);
  const { plan, observed } = await planRun(context, declared, "up");
  const refusals = [
    ...plan.refusals,
    ...plan.blocked.filter((block) => block.hostnames.includes(hostname)),
  ];
  if (refusals.length > 0) throw new UserError(formatRefusals(refusals));
  // Only Pulumi's record can tell a new machine from one that lost its config.
  if (observed.nodes.get(hostname)?.state === "maintenance") {
    throw new UserError(`${hostname} is in maintenance mode. Only pulumi up installs a node.`);
  }

  for (const { input, approval } of stepsOf(declared, plan, randomUUID())) {
    if ("node" in input && input.node.hostname === hostname)
      await applyStep(context, input, approval, undefined);
  }
}
