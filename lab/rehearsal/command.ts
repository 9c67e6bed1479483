import type { StackOptions } from "../../cli/command.ts";
import { exitCodes } from "../../cli/exit-codes.ts";
import { namedOrAllStacks, selectedStack, stackInEnvironment } from "../../cli/select-stack.ts";
import { openSelectedStack } from "../../cli/stack.ts";
import { abortOnSignals } from "../../lib/clients/system.ts";
import { checkTools } from "../../lib/config/check-tools.ts";
import { connectStack } from "../../lib/operations/plan-stack.ts";
import { takeSnapshot } from "../../lib/rollout/gates/snapshot.ts";
import { UserError } from "../../lib/util/errors.ts";
import { phoebeOfProject } from "../project.ts";
import { formatReport } from "./report.ts";
import { type DataSource, runRehearsal } from "./run.ts";

/** The options of the command, as described in its help. */
export interface RehearseOptions extends StackOptions {
  /** The commit that the cluster runs now. */
  readonly from: string;
  /** False with `--no-data`, which starts from an empty cluster instead of an etcd snapshot. */
  readonly data: boolean;
  readonly snapshot?: string;
  readonly standIns?: boolean;
  /** Stack settings to override in the copy. */
  readonly set?: ReadonlyMap<string, string>;
}

/** Applies the declared change to a simulated copy of the cluster, and returns the exit code. */
export async function rehearse(options: RehearseOptions): Promise<number> {
  // The lab downloads or builds all other tools itself.
  await checkTools(["git"]);
  // Fail now if the project lacks its packages, and not minutes later in Pulumi.
  phoebeOfProject("components");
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

/**
 * Returns the selected stack without asking Pulumi, which would log in to the backend that
 * `Pulumi.yaml` names.
 *
 * @throws {UserError} If the project has several stacks, and no variable selects one.
 */
function selectedStackOffline(): string {
  const names = namedOrAllStacks(stackInEnvironment()).map(({ name }) => name);
  if (names.length > 1) throw new UserError(`Add --stack with one of: ${names.join(", ")}.`);
  return names[0] as string;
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
