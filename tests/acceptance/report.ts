/** What the acceptance test prints before and after its steps. */
import { quote } from "../../lab/shell.ts";
import type { Progress } from "./progress.ts";
import type { Step } from "./steps.ts";

/** The step at which a run ended early. */
export interface Failure {
  readonly stepName: string;
  readonly outcome: "interrupted" | "FAILED";
}

/** Lists the disks that will be erased, and those that get the data volume. */
export function printIntroduction(
  plan: readonly Step[],
  { folder, machines, dataDisks }: Progress,
  timeoutSeconds: number,
): void {
  console.log("THESE DISKS WILL BE ERASED:");
  for (const { hostname, address, role, installDisk } of machines)
    console.log(`  ${hostname}  ${address}  ${role}  ${installDisk}`);
  if (plan.some(({ name }) => name === "volume")) {
    console.log("These disks get a data volume:");
    for (const [hostname, disk] of Object.entries(dataDisks))
      if ("device" in disk) console.log(`  ${hostname}  ${disk.device}`);
  }
  console.log(`Each wait for a node times out after ${timeoutSeconds} s (--set nodeTimeout).`);
  console.log(`Logs: ${folder}/`);
}

/** Prints each step's outcome, and the commands to resume, inspect and clean up. */
export function printSummary(steps: readonly Step[], progress: Progress, failure?: Failure): void {
  console.log();
  for (const step of steps)
    console.log(`${step.name.padEnd(12)} ${formatOutcome(step, progress, failure)}`);
  if (failure) console.log(`\n# To resume at ${failure.stepName}:\n${resumeCommand()}`);
  console.log(`
# To use the cluster with phoebe, pulumi, kubectl and talosctl:
. ${progress.folder}/env.sh

# Then, to wipe the machines and return them to maintenance mode:
npx --offline phoebe reset --stack acceptance`);
}

function formatOutcome({ name, skipReason }: Step, { passed }: Progress, failure?: Failure) {
  if (passed[name]) return `passed in ${passed[name]}`;
  if (skipReason) return `skipped: ${skipReason}`;
  return name === failure?.stepName ? failure.outcome : "not run";
}

function resumeCommand(): string {
  const args = process.argv
    .slice(2)
    .filter((arg) => arg !== "--continue")
    .map((arg) => (/[^\w.:/=-]/.test(arg) ? quote(arg) : arg));
  return `npm run acceptance -- ${args.join(" ")} --continue`;
}
