/** Static checks of the GitHub Actions workflows, which cannot run locally. */

import { globSync, readFileSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { starterApps } from "../../lib/setup/project.ts";
import { sortVersions } from "../../lib/util/versions.ts";
import { jobs, steps, workflows } from "./github.fixtures.ts";

test("every action is pinned by its commit", () => {
  const used = steps.flatMap(({ uses }) => uses ?? []);
  expect(used.length).toBeGreaterThan(5);
  for (const action of used) expect(action).toMatch(/@[0-9a-f]{40}$/);
});

test.each(["preview", "up"])(
  "phoebe ci %s gets a token, because GitHub limits anonymous downloads of the Talos plugin",
  (command) => {
    const step = steps.find(({ run }) => run?.includes(`phoebe ci ${command} `));
    expect(step?.env).toHaveProperty("GITHUB_TOKEN");
  },
);

describe("a job that holds credentials", () => {
  const jobsWithSecrets = jobs.filter((job) => JSON.stringify(job).includes("secrets."));

  test("runs in a protected environment, with a read-only token", () => {
    expect(jobsWithSecrets.length).toBeGreaterThan(0);
    for (const { environment, permissions = {} } of jobsWithSecrets) {
      expect(["preview", "upgrade"]).toContain(environment);
      expect(new Set(Object.values(permissions))).toEqual(new Set(["read"]));
    }
  });

  test("keeps nothing in /tmp, which a user's runner shares with other jobs", () => {
    for (const { steps } of jobsWithSecrets) expect(JSON.stringify(steps)).not.toContain("/tmp/");
  });

  test("restores no cache or artifact", () => {
    for (const { steps } of jobsWithSecrets) {
      for (const { uses = "", with: inputs = {} } of steps) {
        expect(uses).not.toMatch(/actions\/(cache|download-artifact)/);
        expect(inputs, "setup-node caches by default").toSatisfy(
          (given: typeof inputs) =>
            !uses.startsWith("actions/setup-node") ||
            (given.cache === undefined && given["package-manager-cache"] === false),
        );
      }
    }
  });

  test("lets a pull request's stack fetch secrets only with the command in a repository variable", () => {
    const step = steps.find(({ run }) => run?.includes("phoebe ci preview"));
    expect(step?.env?.PHOEBE_ALLOWED_SECRETS_COMMAND).toContain("vars.PREVIEW_SECRETS_COMMAND");
  });

  test("runs no install scripts", () => {
    for (const { steps } of jobsWithSecrets) {
      const installs = steps.flatMap(({ run = "" }) => run.match(/npm (ci|install).*/g) ?? []);
      expect(installs.length).toBeGreaterThan(0);
      for (const install of installs) expect(install).toMatch(/^npm ci --ignore-scripts/);
    }
  });
});

test("only the base branch's code can write comments", () => {
  const writers = jobs.filter(({ permissions }) => permissions?.["pull-requests"] === "write");
  expect(writers).not.toEqual([]);
  for (const { name, steps } of writers) {
    const [checkout] = steps;
    const base = name.includes("upgrade.yaml") ? "github.ref" : "pull_request.base.sha";
    expect(checkout?.with?.ref).toContain(base);
  }
});

describe("the upgrade after a merge", () => {
  const workflow = workflows.find(({ file }) => file.endsWith("upgrade.yaml"));
  const job = workflow?.jobs.upgrade;

  test("starts on no event that a fork can cause", () => {
    expect(Object.keys(workflow?.on ?? {})).toEqual(["push", "workflow_dispatch"]);
  });

  test("is off without its variable, and on other branches than the default", () => {
    expect(job?.if).toMatch(/^vars\.UPGRADE_STACK && github\.ref == [^|]*default_branch\)$/);
  });

  test("waits for the stack's running job instead of cancelling it", () => {
    expect(workflow).not.toHaveProperty("concurrency");
    expect(job?.concurrency).toEqual({
      group: expect.stringMatching(/^\S+ github.workflow \S+ vars.UPGRADE_STACK \S+$/),
      "cancel-in-progress": false,
    });
  });

  test("puts no expression into a script", () => {
    const all = Object.values(workflow?.jobs ?? {}).flatMap(({ steps = [] }) => steps);
    expect(all.filter(({ run }) => run?.includes("${{"))).toEqual([]);
  });

  const stepsOfJob = job?.steps ?? [];
  const upIndex = stepsOfJob.findIndex(({ run }) => run?.includes("phoebe ci up"));

  test("replaces the step's shell with phoebe, because GitHub signals only that process", () => {
    expect(stepsOfJob[upIndex]?.run).toMatch(/^exec node_modules\/\.bin\/phoebe /);
  });

  test("gives pulumi up the plan that it has downloaded", () => {
    const download = stepsOfJob.find(({ run }) => run?.includes("phoebe ci merged"));
    expect(stepsOfJob[upIndex]?.env?.PHOEBE_PLAN).toContain(`steps.${download?.id}.outputs.plan`);
  });

  test("asks for a plan only if pull requests preview the same stack", () => {
    const download = stepsOfJob.find(({ run }) => run?.includes('--workflow "$WORKFLOW"'));
    expect(download?.env?.WORKFLOW).toContain("vars.PREVIEW_STACK == vars.UPGRADE_STACK &&");
  });

  test("keeps the snapshots and reports, even if the job has failed or was cancelled", () => {
    const conditions = stepsOfJob.slice(upIndex + 1).map((step) => step.if);
    expect(new Set(conditions)).toEqual(new Set(["always()"]));
    expect(workflow?.jobs.comment?.if).toMatch(/^always\(\)/);
  });

  test("uploads only the ending and encrypted snapshots", () => {
    const uploads = job?.steps?.filter(({ uses }) => uses?.includes("upload-artifact")) ?? [];
    const paths = uploads.map((step) => String(step.with?.path).split("/results/")[1]);
    expect(paths).toEqual(["snapshots/*.sops", "up.*"]);
  });
});

test("this repository uses the Renovate rules that phoebe integrate writes", () => {
  const read = (file: string) => JSON.parse(readFileSync(file, "utf8"));
  const { customManagers, packageRules } = read("cli/renovate.json");
  expect(read(".github/renovate.json")).toMatchObject({
    customManagers: expect.arrayContaining(customManagers),
    packageRules: expect.arrayContaining(packageRules),
  });
});

test("Renovate proposes each minor version of Cilium separately", () => {
  expect(JSON.parse(readFileSync("cli/renovate.json", "utf8")).packageRules).toContainEqual(
    expect.objectContaining({
      matchDepNames: expect.arrayContaining(["cilium"]),
      separateMultipleMinor: true,
    }),
  );
});

test("Renovate parses release.yaml, and adds no digest to a chart's version", () => {
  const { customManagers, packageRules } = JSON.parse(readFileSync("cli/renovate.json", "utf8"));
  const { fileFormat, depTypeTemplate } = customManagers.at(-1);
  expect(fileFormat).toBe("yaml");
  expect(packageRules).toContainEqual(
    expect.objectContaining({ matchDepTypes: [depTypeTemplate], pinDigests: false }),
  );
});

test("the starter apps have no digest, which Renovate would leave behind", () => {
  expect(starterApps(".").filter(([, text]) => /^digest:/m.test(text))).toEqual([]);
});

test("only a package that goes to the registry stops being private", () => {
  expect(JSON.parse(readFileSync("package.json", "utf8")).private).toBe(true);
  expect(steps.filter(({ run }) => /npm (publish|pkg delete private)/.test(run ?? ""))).toEqual([
    expect.objectContaining({ if: "vars.PUBLISH_TO_NPM == 'true'" }),
  ]);
});

test("the tests that run on macOS use only the loopback addresses that its job adds", () => {
  const exclude = ["tests/integration/lab"];
  const namesOwnAddress = (file: string) =>
    /\b127\.(?!0\.0\.1\b)\d+\./.test(readFileSync(file, "utf8"));
  expect(globSync("tests/integration/**/*.ts", { exclude }).filter(namesOwnAddress)).toEqual([]);
  const macos = jobs.find(({ name }) => name.endsWith("ci.yaml: macos"));
  expect(JSON.stringify(macos?.steps)).toContain("node tests/support/loopback.ts");
});

test("the workflows install a Go that builds every module of the lab", () => {
  const versionIn = (file: unknown) => /^go (.*)/m.exec(readFileSync(String(file), "utf8"))?.[1];
  const needed = globSync("lab/{go.work,**/go.mod}").map((file) => `v${versionIn(file)}`);
  const files = steps.flatMap((step) => step.with?.["go-version-file"] ?? []);
  expect(new Set(files.map((file) => `v${versionIn(file)}`))).toEqual(
    new Set([sortVersions(needed).at(-1)]),
  );
});

test("each schedule is off until a repository variable is set", () => {
  const scheduled = workflows.filter(({ on }) => Object.keys(on).includes("schedule"));
  expect(scheduled).not.toEqual([]);
  for (const { on, jobs } of scheduled) {
    const { schedule } = on as { schedule: { cron: string }[] };
    const alternatives = schedule.map(
      ({ cron }) => `(github.event.schedule == '${cron}' && vars.NAME == 'true')`,
    );
    // A job that needs a skipped job is skipped too, unless its condition calls a function.
    const first = Object.values(jobs).filter(
      (job) => /\w\(/.test(job.if ?? "") || !("needs" in job),
    );
    expect(first.map((job) => job.if?.replace(/vars\.\w+/g, "vars.NAME"))).toEqual([
      ["github.event_name != 'schedule'", ...alternatives].join(" || "),
    ]);
  }
});

test("the test jobs upload only logs, because a lab's other files hold its keys", () => {
  const paths = jobs
    .filter(({ name }) => /(ci|acceptance)\.yaml/.test(name))
    .flatMap(({ steps }) => steps.filter(({ uses }) => uses?.includes("upload-artifact")))
    .flatMap((step) => String(step.with?.path).trim().split("\n"));
  expect(paths).not.toEqual([]);
  expect(paths.filter((path) => !path.endsWith("/*.log"))).toEqual([]);
});

test("a release needs the acceptance test to pass for the same commit", () => {
  const jobsOf = (name: string) => workflows.find(({ file }) => file.endsWith(name))?.jobs ?? {};
  const { acceptance, release } = jobsOf("release.yaml");
  expect(release).toMatchObject({ needs: expect.arrayContaining(["acceptance"]) });
  expect(release?.if).toBeUndefined();
  expect(acceptance).toMatchObject({
    uses: "./.github/workflows/acceptance.yaml",
    with: { ref: release?.steps?.[0]?.with?.ref },
  });
  const checkout = jobsOf("acceptance.yaml").qemu?.steps?.find(({ uses }) => uses);
  expect(checkout?.with?.ref).toContain("inputs.ref");
});

test.each([" v1.14.7", " { value: v1.14.7}", "\r\n    value: 'v1.14.7'"])(
  "Renovate finds the version %j in Pulumi.yaml",
  (value) => {
    const [talos] = JSON.parse(readFileSync("cli/renovate.json", "utf8")).customManagers;
    expect("talos/Pulumi.yaml").toMatch(new RegExp(talos.managerFilePatterns[0].slice(1, -1)));
    const found = `phoebe:talosVersion:${value}`.match(talos.matchStrings[0]);
    expect(found?.groups?.currentValue).toBe("v1.14.7");
  },
);
