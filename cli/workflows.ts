/**
 * Generates the GitHub workflows. The templates are the workflows of phoebe's repository, so there
 * is only one copy to test. They serve one stack, which a repository variable selects.
 */
import { Document, isScalar, parseDocument, visit, type YAMLMap, type YAMLSeq } from "yaml";
import { type MaintenanceWindow, scheduleOf } from "../lib/config/maintenance.ts";
import { shellWord } from "../lib/util/command-line.ts";

/** What the workflows have to know about a stack. */
export interface WorkflowStack {
  readonly name: string;
  readonly follows?: string;
  readonly windows: readonly MaintenanceWindow[];
}

/** Returns the text of one of GitHub's expressions. */
const expression = (text: string) => `\${{ ${text} }}`;
/** With several stacks, a variable lists the names of those that are turned on. */
const lists = (variable: string, stack: string) =>
  `contains(format(' {0} ', vars.${variable}), ' ${stack} ')`;
const jobId = (job: string, stack: string) => `${job}-${stack.replaceAll(".", "_")}`;
const stepsOf = (job: YAMLMap) => job.get("steps") as YAMLSeq<YAMLMap>;

/** Replaces a job with one copy for each stack, in which `edits` has replaced texts. */
function copyForEach(
  workflow: Document,
  id: string,
  stacks: readonly WorkflowStack[],
  edits: (stack: WorkflowStack, job: YAMLMap) => [from: string, to: string][],
): void {
  const jobs = workflow.get("jobs") as YAMLMap;
  const index = jobs.items.findIndex(({ key }) => String(key) === id);
  const { commentBefore } = (jobs.items[index]?.key ?? {}) as { commentBefore?: string };
  const copies = stacks.map((stack, position) => {
    const job = (jobs.get(id) as YAMLMap).clone() as YAMLMap;
    const runner = `vars.UPGRADE_RUNNER_${stack.name.toUpperCase().replace(/\W/g, "_")}`;
    const all = [
      ...edits(stack, job),
      ["vars.UPGRADE_RUNNER ", `${runner} || vars.UPGRADE_RUNNER `],
    ];
    visit(job, {
      Value(_, node) {
        // An anchor may be defined only once.
        if (position > 0) node.anchor = undefined;
        if (!isScalar(node) || typeof node.value !== "string") return;
        node.value = all.reduce(
          (text, [from = "", to = ""]) => text.replace(from, () => to),
          node.value,
        );
      },
    });
    const pair = workflow.createPair(jobId(id, stack.name), job);
    Object.assign(pair.key, { commentBefore, spaceBefore: index + position > 0 });
    return pair;
  });
  jobs.items.splice(index, 1, ...copies);
}

/** Returns the workflow for pull requests. With several stacks, each has its own preview. */
export function previewWorkflow(template: string, stacks: readonly WorkflowStack[]): Document {
  const workflow = parseDocument(template);
  if (stacks.length < 2) return workflow;
  copyForEach(workflow, "preview", stacks, ({ name }, job) => {
    job.set("environment", `preview-${name}`);
    return [
      ["vars.PREVIEW_STACK &&", `${lists("PREVIEW_STACK", name)} &&`],
      [expression("vars.PREVIEW_STACK"), name],
      ['/results" --stack', `/results/stacks/${name}" --stack`],
    ];
  });
  // The artifact is named after the job, and `ci merged` looks for the stack's name.
  const previews = stacks.map(({ name }) => jobId("preview", name));
  const comment = workflow.getIn(["jobs", "comment-with-preview"]) as YAMLMap;
  const hasRun = previews.map((id) => `needs.${id}.result != 'skipped'`).join(" || ");
  comment.set("needs", workflow.createNode(["comment", ...previews], { flow: true }));
  comment.set("if", expression(`!cancelled() && (${hasRun})`));
  return workflow;
}

/**
 * Returns the workflow that applies the stacks, each after the stack that it follows.
 *
 * @param scheduleFile - The name of the file that has `scheduleWorkflow`.
 */
export function upgradeWorkflow(
  template: string,
  stacks: readonly WorkflowStack[],
  scheduleFile: string,
): Document {
  const workflow = parseDocument(template);
  const upgrade = workflow.getIn(["jobs", "upgrade"]) as YAMLMap;
  const steps = stepsOf(upgrade);
  steps.items = steps.items.filter((step) => step.get("id") !== "link");
  const hasWindows = stacks.some(({ windows }) => windows.length > 0);
  if (hasWindows) addResuming(workflow, upgrade);
  if (hasWindows || stacks.length > 1)
    upgrade.setIn(["outputs", "status"], expression("steps.up.outputs.status"));
  if (stacks.length > 1) addStacks(workflow, stacks);
  const jobs = stacks.length > 1 ? stacks.map(({ name }) => jobId("upgrade", name)) : ["upgrade"];
  if (hasWindows) addScheduleCheck(workflow, jobs, scheduleFile);
  return workflow;
}

function addStacks(workflow: Document, stacks: readonly WorkflowStack[]): void {
  copyForEach(workflow, "upgrade", stacks, ({ name, follows }, job) => {
    job.set("environment", `upgrade-${name}`);
    if (follows) runAfter(job, jobId("upgrade", follows));
    return [
      ["vars.UPGRADE_STACK && github", `${lists("UPGRADE_STACK", name)} && github`],
      ["vars.PREVIEW_STACK == vars.UPGRADE_STACK", lists("PREVIEW_STACK", name)],
      [expression("vars.UPGRADE_STACK"), name],
      [' --workflow "', ` --stack ${name} --workflow "`],
      ["ci report", `ci report --stack ${name}`],
      ["snapshots-$", `snapshots-${name}-$`],
      ["ending-$", `ending-${name}-$`],
    ];
  });
  copyForEach(workflow, "comment", stacks, ({ name }, job) => {
    job.set("needs", jobId("upgrade", name));
    return [
      ["needs.upgrade.", `needs.${jobId("upgrade", name)}.`],
      ["ci report", `ci report --stack ${name}`],
    ];
  });
}

const findStep = (job: YAMLMap, id: string) =>
  stepsOf(job).items.find((step) => step.get("id") === id) as YAMLMap;

/** The job also runs after a failure, because `phoebe:follows` lets a revert or a repair pass. */
function runAfter(job: YAMLMap, leader: string): void {
  job.set("needs", leader);
  job.set("if", expression(`!cancelled() && ${job.get("if")}`));
  const up = findStep(job, "up");
  up.set("run", `${up.get("run")} --after "$LEADER"`);
  up.setIn(["env", "LEADER"], expression(`needs.${leader}.outputs.status`));
}

/** A job that has none of the cluster's secrets, and runs one command of GitHub's CLI. */
const controlJob = (run: string) => ({
  "runs-on": "ubuntu-24.04",
  permissions: { actions: "write" },
  steps: [
    {
      run,
      env: { GH_TOKEN: expression("github.token"), GH_REPO: expression("github.repository") },
    },
  ],
});

/**
 * Returns the workflow that starts the upgrade whenever a window opens. Undefined without windows.
 * It is a workflow of its own, because GitHub disables one with a schedule after 60 days without
 * activity in the repository, and that must not stop the upgrade on merge.
 *
 * @param upgradeFile - The name of the file that has `upgradeWorkflow`.
 */
export function scheduleWorkflow(
  stacks: readonly WorkflowStack[],
  upgradeFile: string,
): Document | undefined {
  const entries = stacks
    .flatMap(({ windows }) => windows)
    .map(({ start, timezone }) => ({
      cron: scheduleOf({ start }),
      ...(timezone !== "UTC" && { timezone }),
    }));
  if (entries.length === 0) return undefined;
  const schedule = [...new Map(entries.map((entry) => [JSON.stringify(entry), entry])).values()];
  const start = `gh workflow run ${shellWord(upgradeFile)} --ref "$GITHUB_REF_NAME" --field resume=true`;
  const workflow = new Document({
    name: "Windows",
    on: { schedule },
    permissions: {},
    jobs: { resume: { if: "vars.UPGRADE_STACK", ...controlJob(start) } },
  });
  workflow.commentBefore = " Continues a waiting upgrade when a maintenance window opens.";
  return workflow;
}

/** Enables the schedule whenever a job is waiting for it, in case GitHub has disabled it. */
function addScheduleCheck(workflow: Document, jobs: readonly string[], file: string): void {
  const job = workflow.createNode({
    needs: jobs,
    if: expression("!cancelled() && contains(needs.*.outputs.status, 'waiting')"),
    ...controlJob(`gh workflow enable ${shellWord(file)}`),
  });
  // The workflow's default folder exists only after a checkout.
  job.setIn(["steps", 0, "working-directory"], ".");
  const pair = workflow.createPair("enable-schedule", job);
  const commentBefore = " GitHub disables a schedule after 60 days without activity.";
  Object.assign(pair.key, { commentBefore, spaceBefore: true });
  (workflow.get("jobs") as YAMLMap).add(pair);
}

/** Lets the schedule start the job, which then goes on only if it has something to continue. */
function addResuming(workflow: Document, job: YAMLMap): void {
  const description =
    "Only continue a job that waits for a maintenance window, with its saved plan";
  const inputs = { resume: { description, type: "boolean", default: false } };
  workflow.setIn(["on", "workflow_dispatch"], workflow.createNode({ inputs }));

  const artifact = `outcome-${expression("github.workflow")}-${expression("github.job")}`;
  const isDue = "steps.merged.outputs.due != 'false'";
  const merged = findStep(job, "merged");
  merged.set("if", "github.event_name == 'push' || inputs.resume");
  merged.set("run", String(merged.get("run")).replace(" >>", ' --resume "$RESUME" >>'));
  const name = "format('outcome-{0}-{1}', github.workflow, github.job)";
  merged.setIn(["env", "RESUME"], expression(`inputs.resume && ${name} || ''`));

  const { items } = stepsOf(job);
  const upload = (items.at(-1) as YAMLMap).clone() as YAMLMap;
  upload.setIn(["with", "name"], artifact);
  upload.setIn(["with", "overwrite"], true);
  items.push(upload);
  for (const step of items.slice(items.indexOf(merged) + 1))
    step.set("if", step.has("if") ? `${step.get("if")} && ${isDue}` : isDue);
}
