import { execFileSync } from "node:child_process";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { type Release, readApps } from "../../../config/apps.ts";
import { provideCharts } from "../../../lab/rehearsal/charts.ts";
import { checkOut } from "../../../lab/rehearsal/checkout.ts";
import { findUnrehearsedReleases } from "../../../lab/rehearsal/findings.ts";
import { formatReport } from "../../../lab/rehearsal/report.ts";
import { serveChart } from "../../chart-repository.ts";
import { project } from "../../project.ts";

describe("charts", () => {
  async function setUp() {
    const root = project();
    const repository = await serveChart("cilium", ["1.0.0", "1.1.0"]);
    const cilium = readApps(root, "apps").releases[0] as Release;
    const provide = (...edits: Partial<Release>[]) =>
      provideCharts(
        root,
        join(root, "mirror"),
        edits.map((edit) => ({ release: { ...cilium, ...edit }, source: repository.url })),
      );
    const mirrored = (version: string) => readFileSync(join(root, `mirror/cilium-${version}.tgz`));
    return { repository, provide, mirrored };
  }

  test("are real if they can be downloaded, although the lab has a stand-in", async () => {
    const { repository, provide, mirrored } = await setUp();
    expect(await provide({ version: "1.0.0" }, { version: "1.1.0" })).toEqual([
      { chart: "cilium", versions: ["1.0.0", "1.1.0"] },
    ]);
    expect(mirrored("1.1.0")).toEqual(repository.archives.get("1.1.0"));
  });

  test("are stand-ins in every version if one cannot be downloaded", async () => {
    const { repository, provide, mirrored } = await setUp();
    await provide({ version: "1.0.0" });
    repository.close();
    const [usage] = await provide({ version: "1.0.0" }, { version: "1.1.0" });
    expect(usage?.unreachable).toBe(repository.url);
    expect(mirrored("1.0.0")).not.toEqual(repository.archives.get("1.0.0"));
  });

  test("no stand-in hides a version that does not exist", async () => {
    await expect((await setUp()).provide({ version: "9.9.9" })).rejects.toThrow("9.9.9");
  });

  test("no stand-in hides a wrong digest", async () => {
    const release = { version: "1.0.0", digest: `sha256:${"0".repeat(64)}` };
    await expect((await setUp()).provide(release)).rejects.toThrow("digest");
  });
});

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
    const git = (...args: string[]) => execFileSync("git", args, { cwd: repository });
    git("init", "--quiet");
    git("add", ".");
    git("-c", "user.name=user", "-c", "user.email=user@example.org", "commit", "--message=stack");
    const folder = join(repository, "talos");
    return {
      repository,
      run: (commit: string) => checkOut(folder, commit, join(folder, ".lab/from")),
    };
  }

  test("has the whole repository as committed, its ignored files and its packages", async () => {
    const { repository, run } = setUp();
    writeFileSync(join(repository, "kubernetes/values.yaml"), "changed");
    const baseline = await run("HEAD");
    expect(readFileSync(join(baseline, "../kubernetes/values.yaml"), "utf8")).toBe("committed");
    expect(readFileSync(join(baseline, "../kubernetes/secret.yaml"), "utf8")).toBe("ignored");
    const paths = ["node_modules/phoebe", "../node_modules/hoisted", "backups"];
    expect(paths.map((path) => existsSync(join(baseline, path)))).toEqual([true, true, false]);
  });

  test.each([
    ["HEAD", "Nothing differs from HEAD"],
    ["no-such-branch", "no-such-branch"],
  ])("is refused for %s in an unchanged repository", async (commit, message) => {
    await expect(setUp().run(commit)).rejects.toThrow(message);
  });
});

test("a failure's report names stand-in charts and the logs, and ends with the cause", () => {
  const charts = [{ chart: "cilium", versions: ["1.0.0"], unreachable: "https://helm.example" }];
  const report = formatReport({
    fidelity: { charts, hasSimulatedCni: false, standInPlugins: [] },
    outcome: { type: "failure", message: "draining c1\nc1 cannot be drained\n", logFolder: "logs" },
    seconds: 7,
  });
  expect(report).toMatch(/Simulated:.*cilium 1\.0\.0: a stand-in/s);
  expect(report.split("\n").slice(-3)).toEqual([
    "draining c1",
    "Logs: logs",
    "The rehearsal failed after 7 s: c1 cannot be drained",
  ]);
});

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
