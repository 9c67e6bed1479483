import { formatReport } from "../lab/rehearsal/report.ts";
import { type DataSource, runRehearsal } from "../lab/rehearsal/run.ts";
import { abortOnSignals } from "../lib/clients/system.ts";
import { checkTools } from "../lib/config/check-tools.ts";
import { connectStack } from "../lib/operations/plan-stack.ts";
import { takeSnapshot } from "../lib/rollout/gates/snapshot.ts";
import type { StackOptions } from "./command.ts";
import { exitCodes } from "./exit-codes.ts";
import { openSelectedStack, selectedStack, selectedStackOffline } from "./stack.ts";

interface RehearseOptions extends StackOptions {
  /** The commit that the cluster runs now. */
  readonly from: string;
  /** False with `--no-data`, which starts from an empty cluster instead of an etcd snapshot. */
  readonly data: boolean;
  readonly snapshot?: string;
  /** Stack settings to override in the copy. */
  readonly set?: ReadonlyMap<string, string>;
}

/** `phoebe rehearse`: applies the declared change to a simulated copy of the cluster. */
export async function rehearse(options: RehearseOptions): Promise<number> {
  // The lab downloads or builds all other tools itself.
  await checkTools(["git"]);
  const isOffline = !options.data && !options.snapshot;
  const qualifiedName =
    options.stack ?? (isOffline ? selectedStackOffline() : await selectedStack());
  // The name may be qualified, as in org/project/home.
  const stack = qualifiedName.replace(/^.*\//, "");
  const signal = abortOnSignals();
  const data = chooseEtcdData({ ...options, stack: qualifiedName }, signal);
  const report = await runRehearsal({ ...options, stack, qualifiedName, isOffline, data, signal });

  console.log(formatReport(report));
  if (signal.aborted) return Number(process.exitCode);
  const { success, unknown, error } = exitCodes;
  return { success, "not-rehearsed": unknown, failure: error }[report.outcome.type];
}

function chooseEtcdData(
  { stack, snapshot, data }: RehearseOptions,
  signal: AbortSignal,
): DataSource {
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
