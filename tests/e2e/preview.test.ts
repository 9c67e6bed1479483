/**
 * A preview's plan matches what then happens to the machines. The cluster, which has the newest
 * config format, then goes through bad edits.
 */
import { renameSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { configDocument } from "./fixtures.ts";
import { Lab, nodes, step } from "./lab.ts";
import { copyRepository } from "./repository.ts";
import { showOldValues } from "./scenarios/old-values.ts";
import { makeBadEdits } from "./scenarios/safe-config.ts";
import { readUnreadableData } from "./scenarios/stored-data.ts";

const [c1, w1] = nodes("plan", "10.140.0", { controlPlane: 1, workers: 1 });

/** Counts the boots and upgrades that a plan announces for a node. */
function countPlanned(plan: string, hostname: string) {
  const actions = plan.split("\n").filter((line) => line.trim().startsWith(`${hostname}  `));
  const count = (pattern: RegExp) => actions.filter((action) => pattern.test(action)).length;
  return {
    boots: count(/new: installs|: reboots/),
    upgrades: count(/(Talos|schematic).*: reboots/),
  };
}

/** Previews and applies the pending change, and compares the plan with the machines' counters. */
async function expectPlanApplied(lab: Lab, ...patterns: RegExp[]): Promise<void> {
  const heading = "Plan for the nodes, compared with the cluster:";
  const preview = await lab.preview();
  expect(preview).toContain(heading);
  const plan = preview.slice(preview.lastIndexOf(heading));
  for (const pattern of patterns) expect(plan).toMatch(pattern);
  // The other steps, such as preflight, are phoebe's own checks, which the plan leaves out.
  const nodeRows = preview.matchAll(/~ +command:local:Command +(\S+)-(?:upgrade|apply) /g);
  for (const [, hostname = ""] of nodeRows)
    expect(plan, "a node's row without a line").toContain(hostname);

  const expected = (await lab.machines()).map(({ name, boots, upgrades }) => {
    const planned = countPlanned(plan, name);
    return { name, boots: boots + planned.boots, upgrades: upgrades + planned.upgrades };
  });
  await lab.up();
  expect(await lab.machines(), plan).toMatchObject(expected);
}

test("a preview predicts every boot, and a bad edit does no harm", async () => {
  const project = await copyRepository();
  const settings = {
    endpoint: "https://10.140.0.11:6443",
    nodes: [c1, w1],
    talosContract: "v1.14",
  };
  const lab = await Lab.start("preview", settings, { project });
  // git ignores the lab's folder, and a plan hides the texts of ignored patches.
  const [link, patches] = [join(project, lab.path("patches")), join(project, "lab-patches")];
  renameSync(link, patches);
  symlinkSync(patches, link);
  const workerPatch = "patches/worker/environment.yaml";

  await step("new machines", () =>
    expectPlanApplied(lab, /plan-c1 +new: installs Talos, erasing \/dev\/sda/),
  );

  await step("a live change on one node, and a reboot on the other", async () => {
    const params = { "vm.swappiness": "10" };
    lab.write("patches/controller/sysctls.yaml", configDocument("SysctlConfig", { params }));
    lab.write(workerPatch, configDocument("EnvironmentConfig", { variables: { B: "c" } }));
    await expectPlanApplied(
      lab,
      /plan-c1 +config: applied live\s+SysctlConfig:[^~]*\+ +vm.swappiness: "10"/,
      /plan-w1 +config: reboots\s+EnvironmentConfig/,
    );
  });

  await lab.writeCredentials();
  await showOldValues(lab, patches);
  await readUnreadableData(lab, "plan-w1");
  await makeBadEdits(lab);
});
