/** Shared by the unit and integration tests named github.test.ts. */

import { globSync, readFileSync } from "node:fs";
import { parse } from "yaml";

interface Step {
  id?: string;
  if?: string;
  uses?: string;
  run?: string;
  with?: Record<string, unknown>;
  env?: Record<string, string>;
}
interface Job {
  if?: string;
  environment?: string;
  concurrency?: Record<string, unknown>;
  permissions?: Record<string, string>;
  /** Absent if the job calls another workflow. */
  steps?: Step[];
}

export const workflows = globSync(".github/workflows/*.yaml").map((file) => ({
  file,
  ...(parse(readFileSync(file, "utf8")) as Pick<Job, "permissions"> & {
    on: object | string;
    jobs: Record<string, Job>;
  }),
}));
export const jobs = workflows.flatMap(({ file, jobs, permissions }) =>
  Object.entries(jobs).map(([name, job]) => ({
    name: `${file}: ${name}`,
    permissions,
    ...job,
    steps: job.steps ?? [],
  })),
);
export const steps = jobs.flatMap((job) => job.steps);
