/**
 * Times every job through `pulumi` or `phoebe`, and through plain commands on a second lab that
 * phoebe never contacts. It prints the table of docs/performance.md, and keeps the runs' logs in
 * `.lab/bench/`. `BENCH_JOBS` is a regular expression that selects jobs.
 */
import { cpSync, realpathSync } from "node:fs";
import { join } from "node:path";
import { afterAll, test } from "vitest";
import { root } from "../e2e/lab.ts";
import { BenchCluster, type Size } from "./jobs/cluster.ts";
import { batchedUpgrade, bringUp, type Job, jobs } from "./jobs/jobs.ts";
import { Script } from "./jobs/script.ts";
import { medianSeconds, report, useInstalledProject } from "./measure.ts";

const project = useInstalledProject();

type Side = "phoebe" | "script";

/** A column of the table, with the seconds that each side has needed for its jobs. */
interface Column extends Size {
  readonly jobs: readonly Job[];
  readonly seconds: Record<Side, Map<Job, number>>;
}

function columnOf(nodeCount: number, machines: Size["machines"], all: readonly Job[]): Column {
  const selection = new RegExp(process.env.BENCH_JOBS ?? "", "i");
  const selected = all.filter((job) => job === bringUp || selection.test(job.name));
  return { nodeCount, machines, jobs: selected, seconds: { phoebe: new Map(), script: new Map() } };
}

const smallFast = columnOf(4, "fast", jobs);
const largeFast = columnOf(20, "fast", [...jobs, batchedUpgrade]);
const smallRealistic = columnOf(4, "realistic", jobs);
// All jobs would take three hours here.
const largeRealistic = columnOf(20, "realistic", [bringUp, batchedUpgrade]);

const titleOf = ({ nodeCount, machines }: Size) => `${nodeCount} ${machines} machines`;

/** Does a column's jobs with each side in turn, each time on a new lab. */
async function timeJobs(column: Column, sides: readonly Side[] = ["phoebe", "script"]) {
  const { nodeCount } = column;
  for (const side of sides) {
    const name = `${side}-${nodeCount}`;
    const cluster = await BenchCluster.start(name, `10.162.${nodeCount}`, project, column);
    for (const job of column.jobs) {
      await job.edit?.(cluster);
      const seconds = await timers[side](job, cluster);
      report(`${titleOf(column)}, ${side}: ${job.name} `, `${seconds.toFixed(2)} s`);
      await job.check?.(cluster);
      column.seconds[side].set(job, seconds);
    }
    await cluster.lab.stop();
  }
}

const roundsOf = ({ onlyReads }: Job) => (onlyReads ? 3 : 1);

const timers: Record<Side, (job: Job, cluster: BenchCluster) => Promise<number>> = {
  async phoebe(job, cluster) {
    const seconds = await medianSeconds(roundsOf(job), () => job.phoebe(cluster));
    if (!job.onlyReads) keepLog(`${titleOf(cluster.size)} ${job.name}`);
    if (job === bringUp) await cluster.lab.writeCredentials();
    return seconds;
  },
  async script(job, cluster) {
    const script = await Script.prepare(cluster);
    return medianSeconds(roundsOf(job), () => job.script(script));
  },
};

/** Copies the last run's log, whose timestamps show where the time has gone. */
function keepLog(title: string): void {
  const copy = join(root, ".lab/bench", `${title.toLowerCase().replace(/\W+/g, "-")}.log`);
  cpSync(realpathSync(join(project, ".phoebe/logs/latest")), copy);
}

// These machines mostly wait, so two labs run at once. phoebe uses only one of them at a time.
test("the jobs on realistic machines", { timeout: 7_200_000 }, async () => {
  const lanes = [timeJobs(smallRealistic), timeJobs(largeRealistic, ["script", "phoebe"])];
  // A failure in one lab must not stop the other.
  await Promise.allSettled(lanes);
  await Promise.all(lanes);
});

test("the jobs on 4 fast machines", () => timeJobs(smallFast));

test("the jobs on 20 fast machines", () => timeJobs(largeFast));

const formatSeconds = (seconds: number) => seconds.toFixed(seconds < 10 ? 1 : 0);

function cellOf(job: Job, { seconds }: Column): string {
  const [phoebe, script] = [seconds.phoebe.get(job), seconds.script.get(job)];
  if (phoebe === undefined || script === undefined) return "";
  const ratio = phoebe / script;
  return `**${ratio.toFixed(ratio < 10 ? 2 : 0)}** (${formatSeconds(phoebe)}/${formatSeconds(script)})`;
}

afterAll(() => {
  const columns = [smallFast, largeFast, smallRealistic, largeRealistic];
  const rows = [
    ["Job", ...columns.map(titleOf)],
    ["---", ...columns.map(() => "--:")],
    ...[...jobs, batchedUpgrade].map((job) => [job.name, ...columns.map((it) => cellOf(job, it))]),
  ];
  process.stdout.write(rows.map((row) => `| ${row.join(" | ")} |\n`).join(""));
});
