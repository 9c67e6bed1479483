/** `npm run operation`: a backup, or one node's step of `pulumi up`, through the same plan. */
import { Argument, Command } from "commander";
import { abortOnSignals } from "../clients/system.ts";
import { declare } from "../rollout/declare.ts";
import { connectStack } from "../rollout/plan-stack.ts";
import { reconfigure } from "../rollout/reconfigure.ts";
import { takeSnapshot } from "../rollout/snapshot.ts";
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
      else await reconfigure(context, declare(stack), hostname);
      return 0;
    }),
  )
  .parseAsync();
