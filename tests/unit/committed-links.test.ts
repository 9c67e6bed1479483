/**
 * A pull request can commit a symbolic link at any path that phoebe writes or deletes. Each case
 * commits one that leads out of the repository, and checks that nothing changes there.
 */

import { readdirSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { writeClientConfig } from "../../cli/credentials/file.ts";
import { reportPlan } from "../../components/program/report.ts";
import { kubeconfigFor } from "../../lib/clients/credentials.ts";
import { describeProcess, type ProcessInfo } from "../../lib/clients/pulumi-process.ts";
import { prepareBackupDir } from "../../lib/config/backup-dir.ts";
import { factoryWarnings } from "../../lib/config/machines/factory-catalog.ts";
import { parseSchematic } from "../../lib/config/machines/schematic.ts";
import { removeAbandonedPreviews, writePreviewFile } from "../../lib/operations/preview-file.ts";
import { writeChartIndex } from "../../lib/releases/chart-index.ts";
import {
  createJournal,
  openSharedJournal,
  shareJournal,
} from "../../lib/rollout/progress/journal.ts";
import { initialProgress } from "../../lib/rollout/progress/state.ts";
import { writeStack } from "../../lib/setup/import/write.ts";
import { writeProject } from "../../lib/setup/project.ts";
import { UserError } from "../../lib/util/errors.ts";
import { ensurePrivateFolder, writeFiles } from "../../lib/util/files.ts";
import { git, project } from "../support/project.ts";
import { cliProject } from "./cli/phoebe.ts";
import { commitLink } from "./committed-links.fixtures.ts";
import { planWith } from "./rollout/plan/plans.ts";

const cluster = { name: "home", controlPlane: [] } as never;
const sharedJournal = ".phoebe/logs/.home-e3b0c442.jsonl";

function startRun(root: string): void {
  const start = { command: "up", operator: "", startedAt: 0, nodes: [] };
  const journal = createJournal(root, "home", { ...start, cluster: initialProgress("pending") });
  shareJournal(root, cluster, journal);
  openSharedJournal(root, cluster)?.log("a step's line");
}

function bindUpdate(root: string): void {
  writePreviewFile(root, describeProcess(process.pid) as ProcessInfo, {} as never);
}

function cleanPreviews(root: string): void {
  vi.useFakeTimers({ now: Date.now() + 30 * 86_400_000 });
  onTestFinished(() => void vi.useRealTimers());
  removeAbandonedPreviews(root);
}

function savePlan(root: string): void {
  vi.stubEnv("PHOEBE_SAVE_PLAN", join(root, "plan.json"));
  onTestFinished(() => void vi.unstubAllEnvs());
  reportPlan(planWith({}));
}

async function listExtensions(root: string): Promise<void> {
  const fetch = vi.spyOn(globalThis, "fetch").mockResolvedValue(Response.json([]));
  for (const name of ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"])
    vi.stubEnv(name, "");
  onTestFinished(() => {
    fetch.mockRestore();
    vi.unstubAllEnvs();
  });
  const text = "customization: { systemExtensions: { officialExtensions: [siderolabs/a] } }";
  const settings = { imageFactoryUrl: "http://127.0.0.1:1", talosVersion: "v1.14.1" };
  await factoryWarnings(root, settings, [parseSchematic("s.yaml", text)]);
}

function importStack(root: string): void {
  const imported = { stack: { nodes: [] }, bundle: { cluster: { id: "id" } } };
  writeStack(root, "home", { ...imported, values: new Map(), files: new Map() } as never, "new");
}

const indexCharts = (root: string) =>
  writeChartIndex(root, { clusterName: "home", releases: [] } as never, {} as never);
const prepareBackups = (root: string) => prepareBackupDir(join(root, "backups"));
const render = (root: string) => writeFiles(join(root, "out"), [["home/c1.yaml", "config"]]);
const saveKubeconfig = (root: string) =>
  writeClientConfig(
    "kubeconfig",
    join(root, "kubeconfig"),
    kubeconfigFor("home", "https://a.example", { ca: "a", crt: "b", key: "c" }),
    {},
  );

test.each<[link: string, target: string, action: (root: string) => unknown]>([
  [".phoebe", "folder", startRun],
  [".phoebe/logs", "folder", startRun],
  [".phoebe/logs/.gitignore", "file", startRun],
  [".phoebe/logs/home-19700101T000000Z.log", "file", startRun],
  [sharedJournal, "file", startRun],
  [".phoebe/previews", "folder", bindUpdate],
  [".phoebe/previews", "folder", cleanPreviews],
  [".phoebe/previews/.gitignore", "file", bindUpdate],
  ["plan.json", "file", savePlan],
  [".charts", "folder", indexCharts],
  [".charts/home", "folder", indexCharts],
  [".factory", "folder", listExtensions],
  ["backups", "folder", prepareBackups],
  ["backups/.gitignore", "file", prepareBackups],
  [".lab", "folder", (root) => ensurePrivateFolder(join(root, ".lab"))],
  ["out/home/c1.yaml", "file", render],
  ["kubeconfig", "empty", saveKubeconfig],
  [".gitignore", "file", writeProject],
  ["stacks/home", "folder", importStack],
])("nothing is written through %s, which leads to a %s (%#)", async (link, target, action) => {
  const root = project();
  const { read } = commitLink(root, link, target);
  const before = read();
  try {
    await action(root);
  } catch (error) {
    expect(error).toBeInstanceOf(UserError);
    expect(String(error)).toContain(`${link} is a symbolic link`);
  }
  expect(read()).toEqual(before);
});

test.each([
  ["comment", "out/preview.txt"],
  ["report", "out/up.txt"],
])("ci %s does not publish the file that a result leads to", async (command, result) => {
  const { root, run } = cliProject();
  commitLink(root, result, "file");
  expect(await run("ci", command, "out")).toMatchObject({
    stdout: "",
    stderr: expect.stringContaining(`${result} is a symbolic link that git tracks`),
  });
});

test("a step does not take the name of its log from a journal behind a committed link", () => {
  const header = `${JSON.stringify({ logFile: "../elsewhere" })}\n`;
  const root = project({ [sharedJournal.replace(".phoebe", "planted")]: header });
  symlinkSync("planted", join(root, ".phoebe"));
  git(root, "init");
  expect(openSharedJournal(root, cluster)).toBeDefined();
  git(root, "add", ".");
  expect(openSharedJournal(root, cluster)).toBeUndefined();
});

test("a link that git does not track is followed, so snapshots can go to another disk", () => {
  const root = project();
  const { outside } = commitLink(root, "backups", "folder");
  git(root, "rm", "--cached", "backups");
  prepareBackups(root);
  expect(readdirSync(join(outside, "folder"))).toContain(".gitignore");
});
