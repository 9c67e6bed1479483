import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { execaNode } from "execa";
import { expect, onTestFinished, test } from "vitest";
import { packageScript } from "../../../lib/util/paths.ts";

test("from a subfolder of the project, only this cluster's snapshots are archived", async () => {
  const project = mkdtempSync(join(tmpdir(), "project-"));
  onTestFinished(() => rmSync(project, { recursive: true }));
  const homeSnapshot = "home-0a1b2c3d-20260101T000000Z-first.db";
  const otherSnapshot = "home-ffffffff-20260101T000000Z-first.db";
  for (const folder of ["backups", "apps"]) mkdirSync(join(project, folder));
  for (const file of ["Pulumi.yaml", `backups/${homeSnapshot}`, `backups/${otherSnapshot}`])
    writeFileSync(join(project, file), "");

  const cwd = join(project, "apps");
  writeFileSync(
    join(cwd, "archive.mjs"),
    `import { connect } from ${JSON.stringify(packageScript("lib/rollout/connect.ts"))};
    const cluster = { name: "home", id: "0a1b2c3d", backupDir: "backups", controlPlane: [] };
    console.log(connect(cluster, {}).snapshots.archive());`,
  );
  const { stdout: archive } = await execaNode("archive.mjs", { cwd });
  expect(readdirSync(resolve(cwd, archive))).toEqual([".gitignore", homeSnapshot]);
});
