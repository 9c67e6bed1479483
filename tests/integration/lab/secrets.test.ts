import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { parse } from "yaml";
import { ensureSecrets } from "../../../lab/secrets.ts";
import { parseCluster } from "../../../lib/config/cluster.ts";
import type { Bundle } from "../../../lib/config/secrets/bundle.ts";
import { defaultSettings, project, stackFile } from "../../support/project.ts";
import { labFolder } from "../../unit/lab/fixtures.ts";

async function createLab(snapshot?: string): Promise<{ folder: string; bundle: Bundle }> {
  const folder = labFolder();
  const secrets = join(folder, "talsecret.home.yaml");
  writeFileSync(join(folder, "lab.json"), "{}");
  writeFileSync(join(folder, "Pulumi.home.yaml"), stackFile({ secrets }));
  // This version's keys are quick to generate.
  const cluster = parseCluster({ ...defaultSettings, secrets, talosContract: "v1.6" });
  await ensureSecrets(folder, {
    project: project(),
    stack: "home",
    cluster,
    snapshot,
    declaredSettings: defaultSettings,
  });
  return { folder, bundle: parse(readFileSync(secrets, "utf8")) };
}

test("restoring another lab's snapshot copies its encryption key, but not its CAs", async () => {
  const origin = await createLab();
  const { bundle } = await createLab(join(origin.folder, "backups/home.db"));
  expect(bundle.secrets.secretboxencryptionsecret).toBe(
    origin.bundle.secrets.secretboxencryptionsecret,
  );
  expect(bundle.certs.os).not.toEqual(origin.bundle.certs.os);
});
