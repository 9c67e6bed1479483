import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { assertChangedSince, checkOut } from "../../../lab/rehearsal/checkout.ts";
import { findUnrehearsedReleases } from "../../../lab/rehearsal/findings.ts";
import { formatReport, type Success } from "../../../lab/rehearsal/report.ts";
import { readApps } from "../../../lib/config/apps/read.ts";
import type { Release } from "../../../lib/config/apps/types.ts";
import { formatPlan } from "../../../lib/rollout/format/plan.ts";
import { readText } from "../../../lib/util/reader.ts";
import { git, project } from "../../project.ts";
import { planWith } from "../rollout/plan/plans.ts";

describe("the checkout of a project in a subfolder", () => {
  function setUp() {
    const repository = project({
      ".gitignore": "node_modules\n.lab/\nbackups/\nsecret.yaml\n",
      "kubernetes/values.yaml": "committed",
      "kubernetes/secret.yaml": "ignored",
      "node_modules/hoisted/index.js": "",
      "talos/Pulumi.yaml": "",
      "talos/backups/home.db": "",
      "talos/node_modules/phoebe/index.js": "",
    });
    git(repository, "init");
    git(repository, "add", ".");
    git(repository, "commit", "--message=stack");
    const folder = join(repository, "talos");
    return {
      repository,
      run: (commit: string) => checkOut(folder, commit, join(folder, ".lab/from")),
    };
  }

  test("has the whole repository as committed, its ignored files and its packages", async () => {
    const { repository, run } = setUp();
    writeFileSync(join(repository, "kubernetes/values.yaml"), "changed");
    const base = await run("HEAD");
    expect(readFileSync(join(base, "../kubernetes/values.yaml"), "utf8")).toBe("committed");
    expect(readText(base, "../kubernetes/secret.yaml")).toBe("ignored");
    const paths = ["node_modules/phoebe", "../node_modules/hoisted", "backups"];
    expect(paths.map((path) => existsSync(join(base, path)))).toEqual([true, true, false]);
  });

  test("works without a change, as the test of a backup needs", async () => {
    expect(existsSync(join(await setUp().run("HEAD"), "Pulumi.yaml"))).toBe(true);
  });

  test("is refused for an unknown commit", async () => {
    await expect(setUp().run("no-such-branch")).rejects.toThrow("no-such-branch");
  });

  test("is no change to rehearse while the repository is clean", async () => {
    const checking = assertChangedSince(join(setUp().repository, "talos"), "HEAD");
    await expect(checking).rejects.toThrow("Nothing differs from HEAD");
  });
});

test("a failure's report names stand-in charts and the logs, and quotes the whole error", () => {
  const charts = [{ chart: "cilium", versions: ["1.0.0"], unreachable: "https://helm.example" }];
  const report = formatReport({
    fidelity: { charts, hasSimulatedCni: false, standInPlugins: [] },
    outcome: { type: "failure", message: "draining c1\nc1 cannot be drained\n", logFolder: "logs" },
    seconds: 7,
  });
  expect(report).toMatch(/Simulated:.*cilium 1\.0\.0: a stand-in/s);
  expect(report.split("\n").slice(-4)).toEqual([
    "draining c1",
    "c1 cannot be drained",
    "Logs: logs",
    "The rehearsal failed after 7 s.",
  ]);
});

test("a report ends with an error of one line", () => {
  const fidelity = { charts: [], hasSimulatedCni: false, standInPlugins: [] };
  const outcome = { type: "failure", message: "it was interrupted", logFolder: "logs" } as const;
  expect(formatReport({ fidelity, outcome, seconds: 4 })).toMatch(/4 s: it was interrupted$/);
});

test("a report shows the same plan as the preview, and takes its summary from that plan", () => {
  const plan = planWith({
    work: { kubernetesUpgrade: { from: "v1.35.1", to: "v1.36.0", manifests: [] } },
  });
  const outcome: Success = { type: "success", plan, before: [], after: [], resources: [] };
  const report = formatReport({ plan, outcome, seconds: 7 });
  expect(report).toContain(formatPlan(plan).join("\n"));
  expect(report).toContain("Rehearsed: Kubernetes went from v1.35.1 to v1.36.0");
});

// Pulumi upgrades "managed" releases. Flux upgrades "bootstrap" ones, and does not run in a lab.
test.each([
  ["bootstrap", { version: "2.0.0" }, 1],
  ["bootstrap", { values: { debug: true } }, 1],
  ["bootstrap", {}, 0],
  ["managed", { version: "2.0.0" }, 0],
] as const)(
  "a %s release with the edit %j has %i unrehearsed changes",
  (lifecycle, edit, count) => {
    const release = { ...(readApps(project(), "apps").releases[0] as Release), lifecycle };
    expect(findUnrehearsedReleases([release], [{ ...release, ...edit }])).toHaveLength(count);
  },
);
