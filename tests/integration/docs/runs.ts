/** The runs whose output the documentation quotes. Those of a cluster use the simulation. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { stripVTControlCharacters } from "node:util";
import { expect } from "vitest";
import { formatInitSteps, formatNewStack } from "../../../cli/init/format.ts";
import { askQuestions } from "../../../cli/init/questions.ts";
import { formatStatus } from "../../../cli/status/format.ts";
import { readStatus } from "../../../lib/operations/status.ts";
import { changedValues } from "../../../lib/releases/values.ts";
import { formatReleases } from "../../../lib/rollout/format/releases.ts";
import { showValueChanges } from "../../../lib/rollout/model/show-changes.ts";
import { Simulation } from "../../simulation/simulation.ts";
import { previewText } from "../../simulation/support/helpers.ts";
import { planRun } from "../../simulation/support/plan-run.ts";
import { defaultTimeouts } from "../../simulation/support/stack.ts";
import { cliProject } from "../../unit/cli/phoebe.ts";
import { talhelperConfigs } from "../setup/import/talhelper.ts";
import { backup, healthCheck, restore, staticAddress } from "./cluster-runs.ts";
import { newMachine } from "./machines.ts";
import { projectRuns } from "./project-runs.ts";

const setup = {
  workers: 1,
  stack: { talosVersion: "v1.15.0", kubernetesVersion: "v1.37.3", ...defaultTimeouts },
};

/** Returns a run that edits a healthy cluster of c1, c2, c3 and w1, and then prints something. */
const after =
  (edit: (sim: Simulation) => unknown, print: (sim: Simulation) => Promise<string>) => async () => {
    const sim = await Simulation.running(setup);
    await edit(sim);
    return print(sim);
  };

const declareUpgrade = ({ stack }: Simulation) => Object.assign(stack, { talosVersion: "v1.15.1" });

async function statusText(sim: Simulation): Promise<string> {
  const declared = sim.stack.declare();
  let lines: string[] = [];
  await sim.command(async (context) => {
    const status = await readStatus(context, declared, await planRun(context, declared, "preview"));
    const settings = { declaredTalosVersion: sim.stack.talosVersion, paused: false, canary: false };
    lines = formatStatus({
      ...status,
      clusterName: declared.cluster.name,
      nodes: status.nodes.map((node) => ({ ...node, ...settings })),
      snapshot: context.snapshots.newest(),
      lease: undefined,
      releases: [],
      flux: [],
    });
  });
  return stripVTControlCharacters(lines.join("\n"));
}

async function init(): Promise<string> {
  const options = { stack: "home", vip: "192.168.1.10" };
  const answers = await askQuestions([1, 2, 3].map(newMachine), options);
  const versions = { ...setup.stack, talosContract: "v1.15" };
  const stack = { ...answers, versions, secrets: undefined };
  return `${formatNewStack(stack)}\n\n${formatInitSteps(["pulumi up"])}`;
}

async function runImport(): Promise<string> {
  const configs = await talhelperConfigs("flannel");
  const files = configs.map(({ source, text }) => [`clusterconfig/${source}`, text]);
  const { root, run } = cliProject(
    { ...Object.fromEntries(files), "talconfig.yaml": "", "talsecret.yaml": undefined },
    { pulumi: "" },
    { PULUMI_CONFIG_PASSPHRASE: "example" },
  );
  // A talhelper user's folder has none of a project's files yet.
  for (const name of ["Pulumi.yaml", "Pulumi.home.yaml", "patches", "schematic.yaml"])
    rmSync(join(root, name), { recursive: true });
  const args = ["clusterconfig/", "--address", "spade=10.26.0.2"];
  const { stdout, stderr, exitCode } = await run("import", ...args);
  expect(exitCode, stderr).toBe(0);
  return stdout;
}

const swappiness = {
  apiVersion: "v1alpha1",
  kind: "SysctlConfig",
  params: { "vm.swappiness": "10" },
};

async function validateTypo(): Promise<string> {
  const patch = 'apiVersion: v1alpha1\nkind: SysctlConfig\nparam:\n  vm.swappiness: "10"\n';
  return (await cliProject({ "patches/global/swappiness.yaml": patch }).run("validate")).stdout;
}

async function changedReleases(): Promise<string> {
  return formatReleases([
    {
      name: "kube-system/cilium",
      from: "1.20.5",
      to: "1.20.6",
      values: [],
      effect: [
        { type: "restarts", object: "DaemonSet cilium" },
        { type: "restarts", object: "Deployment cilium-operator" },
      ],
    },
    {
      name: "kube-system/coredns",
      from: "1.50.10",
      to: "1.50.10",
      values: showValueChanges(changedValues({ replicaCount: 2 }, { replicaCount: 3 }), [], true),
      effect: [{ type: "changes", object: "Deployment coredns" }],
    },
  ]).join("\n");
}

/** The runs, by the name that follows `quote:` in a page. */
export const runs: Record<string, () => Promise<string>> = {
  ...projectRuns,
  backup: () => Simulation.running(setup).then(backup),
  restore: () => Simulation.running(setup).then(restore),
  "health check": () => Simulation.running(setup).then(healthCheck),
  "static address": () => Simulation.running(setup).then(staticAddress),
  init,
  import: runImport,
  "changed releases": changedReleases,
  "invalid patch": validateTypo,
  adoption: () => previewText(Simulation.unmanaged(setup)),
  "new node": after((sim) => sim.addNode("w2"), previewText),
  upgrade: after(declareUpgrade, previewText),
  patch: after(({ stack }) => stack.patch(swappiness), previewText),
  drift: after((sim) => {
    sim.drift("w1", "sysctl");
    sim.wait(60);
  }, statusText),
};
