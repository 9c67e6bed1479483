import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { execaNode } from "execa";
import { expect, onTestFinished, test } from "vitest";
import { keylessIdOf } from "../../../lib/rollout/snapshot-store.ts";
import { packageScript } from "../../../lib/util/paths.ts";

test("from a subfolder of the project, only this cluster's snapshots are archived", async () => {
  const project = mkdtempSync(join(tmpdir(), "project-"));
  onTestFinished(() => rmSync(project, { recursive: true }));
  const homeSnapshot = "home-0a1b2c3d-20260101T000000Z-first.db";
  const otherSnapshot = "home-ffffffff-20260101T000000Z-first.db";
  for (const folder of ["backups", "apps"]) mkdirSync(join(project, folder));
  const keylessSnapshot = `home-${keylessIdOf({ ca: "ca", crt: "", key: "" })}-20260102T000000Z-by-hand.db`;
  writeFileSync(join(project, "Pulumi.yaml"), "");
  for (const file of [homeSnapshot, otherSnapshot, keylessSnapshot])
    writeFileSync(join(project, "backups", file), "");

  const cwd = join(project, "apps");
  writeFileSync(
    join(cwd, "archive.mjs"),
    `import { connect } from ${JSON.stringify(packageScript("lib/rollout/connect.ts"))};
    const cluster = { name: "home", id: "0a1b2c3d", backupDir: "backups", controlPlane: [] };
    console.log(connect(cluster, { talos: { ca: "ca" } }).snapshots.archive());`,
  );
  const { stdout: archive } = await execaNode("archive.mjs", { cwd });
  expect(readdirSync(resolve(cwd, archive))).toEqual([".gitignore", homeSnapshot, keylessSnapshot]);
});
