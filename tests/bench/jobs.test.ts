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
import { compare, report, useInstalledProject } from "./measure.ts";

const project = useInstalledProject();

const sides = { phoebe: "10.162.0", script: "10.162.1" };
type Side = keyof typeof sides;

const titleOf = ({ nodeCount, machines }: Size) => `${nodeCount} ${machines} machines`;

/** The seconds that each job has taken, by the title of their column. */
const results = new Map<string, Record<Side, Map<Job, number>>>();

/** Does the jobs on a new lab, and returns their times. */
async function timeJobs(side: Side, size: Size, list: readonly Job[]): Promise<Map<Job, number>> {
  const cluster = await BenchCluster.start(side, sides[side], project, size);
  const times = new Map<Job, number>();
  for (const job of list) {
    await job.edit?.(cluster);
    const script = side === "script" ? await Script.prepare(cluster) : undefined;
    const action = () => (script ? job.script(script) : job.phoebe(cluster));
    const [seconds = 0] = await compare(job.onlyReads ? 5 : 1, [action]);
    times.set(job, seconds);
    report(`${titleOf(size)}, ${side}: ${job.name} `, `${seconds.toFixed(2)} s`);
    if (!script && !job.onlyReads) keepLog(`${titleOf(size)} ${job.name}`);
    if (!script && job === bringUp) await cluster.lab.writeCredentials();
    await job.check?.(cluster);
  }
  await cluster.lab.stop();
  return times;
}

/** Copies the last run's log, whose timestamps show where the time has gone. */
function keepLog(title: string): void {
  const copy = join(root, ".lab/bench", `${title.toLowerCase().replace(/\W+/g, "-")}.log`);
  cpSync(realpathSync(join(project, ".phoebe/logs/latest")), copy);
}

const columns: (Size & { readonly list: readonly Job[] })[] = [
  { nodeCount: 4, machines: "fast", list: jobs },
  { nodeCount: 20, machines: "fast", list: [...jobs, batchedUpgrade] },
  { nodeCount: 4, machines: "realistic", list: jobs },
  // All jobs would take three hours here.
  { nodeCount: 20, machines: "realistic", list: [bringUp, batchedUpgrade] },
];

test.for(columns.map((column) => [titleOf(column), column] as const))(
  "every job on %s",
  async ([title, size]) => {
    const selection = new RegExp(process.env.BENCH_JOBS ?? "", "i");
    const list = size.list.filter((job) => job === bringUp || selection.test(job.name));
    const first = timeJobs("phoebe", size, list);
    // Realistic machines mostly wait, so both labs run at once.
    if (size.machines === "fast") await first;
    const [phoebe, script] = await Promise.all([first, timeJobs("script", size, list)]);
    results.set(title, { phoebe, script });
  },
);

const formatSeconds = (seconds: number) => seconds.toFixed(seconds < 10 ? 1 : 0);

afterAll(() => {
  const cellsOf = (job: Job) =>
    [...results.values()].map((times) => {
      const [phoebe, script] = [times.phoebe.get(job), times.script.get(job)];
      if (phoebe === undefined || script === undefined) return "";
      return `**${(phoebe / script).toFixed(2)}** (${formatSeconds(phoebe)} / ${formatSeconds(script)})`;
    });
  const rows = [
    ["Job", ...results.keys()],
    ["---", ...results.keys().map(() => "--:")],
    ...[...jobs, batchedUpgrade].map((job) => [job.name, ...cellsOf(job)]),
  ];
  process.stdout.write(rows.map((row) => `| ${row.join(" | ")} |\n`).join(""));
});
