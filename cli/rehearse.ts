import { abortOnSignals } from "../clients/system.ts";
import { checkTools } from "../config/check-tools.ts";
import { formatReport } from "../lab/rehearsal/report.ts";
import { type DataSource, runRehearsal } from "../lab/rehearsal/run.ts";
import { connectStack } from "../rollout/plan-stack.ts";
import { takeSnapshot } from "../rollout/snapshot.ts";
import type { StackOptions } from "./command.ts";
import { exitCodes } from "./exit-codes.ts";
import { openSelectedStack, selectedStack } from "./stack.ts";

interface RehearseOptions extends StackOptions {
  readonly from: string;
  /** False with `--no-data`. */
  readonly data: boolean;
  readonly snapshot?: string;
  readonly set?: ReadonlyMap<string, string>;
}

/** `phoebe rehearse`: applies the declared change to a simulated copy of the cluster. */
export async function rehearse(options: RehearseOptions): Promise<number> {
  // The lab downloads or builds all other tools itself.
  await checkTools(["git"]);
  const name = options.stack ?? (await selectedStack());
  // The name may be qualified, as in org/project/home.
  const stack = name.replace(/^.*\//, "");
  const signal = abortOnSignals();
  const data = chooseData({ ...options, stack: name }, signal);
  const report = await runRehearsal({ ...options, stack, qualifiedName: name, data, signal });

  console.log(formatReport(report));
  if (signal.aborted) return Number(process.exitCode);
  return report.outcome.type === "success" ? exitCodes.success : exitCodes.error;
}

function chooseData({ stack, snapshot, data }: RehearseOptions, signal: AbortSignal): DataSource {
  if (snapshot) return { type: "file", path: snapshot };
  if (!data) return { type: "none" };
  return {
    type: "cluster",
    async takeSnapshot(backupDir) {
      // Read the user's stack file, even in a shell that points Pulumi at another one.
      delete process.env.PULUMI_OPTION_CONFIG_FILE;
      const opened = { ...(await openSelectedStack(stack)), backupDir };
      return takeSnapshot(connectStack(opened, { signal, log: () => {} }), "rehearsal");
    },
  };
}
