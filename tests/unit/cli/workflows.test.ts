import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { parse } from "yaml";
import {
  previewWorkflow,
  scheduleWorkflow,
  upgradeWorkflow,
  type WorkflowStack,
} from "../../../cli/workflows.ts";

const windows = [{ start: "30 1 * * 6", duration: "3h", timezone: "Europe/Paris" }];
const stacks = [
  { name: "staging", windows: [] },
  { name: "production", follows: "staging", windows },
];
const generate = (name: "preview" | "upgrade", all: readonly WorkflowStack[] = stacks) => {
  const template = readFileSync(`.github/workflows/${name}.yaml`, "utf8");
  return String(
    { preview: previewWorkflow, upgrade: upgradeWorkflow }[name](template, all, "windows.yaml"),
  );
};

test("each stack has its own preview, environment and results", () => {
  const { jobs } = parse(generate("preview"));
  expect(jobs["comment-with-preview"].needs).toEqual([
    "comment",
    "preview-staging",
    "preview-production",
  ]);
  expect(jobs["preview-production"].environment).toBe("preview-production");
  expect(JSON.stringify(jobs["preview-production"])).toContain("/results/stacks/production");
  expect(JSON.stringify(jobs["preview-production"])).not.toContain("staging");
});

test("production's job follows staging's, with its own environment, plan and report", () => {
  const text = generate("upgrade");
  const { jobs } = parse(text);
  expect(jobs["upgrade-production"]).toMatchObject({
    needs: "upgrade-staging",
    if: expect.stringMatching(/!cancelled.*' production '.*default_branch/),
    environment: "upgrade-production",
  });
  expect(JSON.stringify(jobs["upgrade-production"])).toMatch(
    /ci merged.*--stack production.*ci up.*--after.*"STACK":"production".*ending-production-/,
  );
  expect(JSON.stringify([jobs["upgrade-staging"], jobs["comment-staging"]])).not.toContain(
    "production",
  );
  expect(jobs["comment-production"].if).toContain("needs.upgrade-production.outputs");
  expect(text.match(/&node/g)).toHaveLength(1);
  expect(text).not.toMatch(/ln -s|\{\{ vars.UPGRADE_STACK/);
});

test("a schedule continues only a job that is waiting", () => {
  const { on, jobs } = parse(generate("upgrade", [{ name: "home", windows }]));
  expect(on.workflow_dispatch.inputs).toHaveProperty("resume");
  const steps: { id?: string; if?: string; run?: string }[] = jobs.upgrade.steps;
  expect(steps.find(({ id }) => id === "merged")?.run).toContain("--resume");
  expect(steps.find(({ id }) => id === "up")?.if).toBe("steps.merged.outputs.due != 'false'");
});

test("the schedule is in a workflow of its own, which a waiting job enables", () => {
  const schedule = parse(String(scheduleWorkflow(stacks, "upgrade.yaml")));
  expect(schedule.on).toEqual({ schedule: [{ cron: "30 1 * * 6", timezone: "Europe/Paris" }] });
  expect(schedule.jobs.resume.steps[0].run).toMatch(/^gh workflow run upgrade.yaml .*resume=true$/);

  const { on, jobs } = parse(generate("upgrade"));
  expect(on).not.toHaveProperty("schedule");
  expect(jobs["enable-schedule"]).toMatchObject({
    needs: ["upgrade-staging", "upgrade-production"],
    steps: [{ run: "gh workflow enable windows.yaml" }],
  });
  expect(JSON.stringify([schedule, jobs["enable-schedule"]])).not.toContain("secrets.");
});

test("one stack without windows has no schedule", () => {
  const home = [{ name: "home", windows: [] }];
  expect(scheduleWorkflow(home, "upgrade.yaml")).toBeUndefined();
  expect(Object.keys(parse(generate("upgrade", home)).jobs)).toEqual(["upgrade", "comment"]);
});
