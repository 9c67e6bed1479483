/** The time and memory that an unchanged `pulumi preview` takes. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Options } from "execa";
import { expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { programOf, pulumi } from "../../lab/tools.ts";
import { Lab, nodes, root, virtualIpPatch } from "../e2e/lab.ts";
import { asUser, compare, report, useInstalledProject } from "./measure.ts";

const project = useInstalledProject();

/**
 * The reference: one resource for each plugin that phoebe uses. With NODES, it also has a component
 * and a command for each of that many nodes, in a chain.
 */
const plainProject = {
  "Pulumi.yaml": "name: plain\nruntime: { name: nodejs, options: { typescript: false } }\n",
  "package.json": '{ "name": "plain", "type": "module", "main": "index.ts" }\n',
  "index.ts": `import { readFileSync } from "node:fs";
import { Command } from "@pulumi/command/local/command.js";
import { Provider } from "@pulumi/kubernetes/provider.js";
import { Namespace } from "@pulumi/kubernetes/core/v1/namespace.js";
import { ComponentResource } from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";

let dependsOn = new Command("command", { create: "true" });
for (let index = 0; index < Number(process.env.NODES); index++) {
  const parent = new ComponentResource("plain:index:Node", \`node-\${index}\`);
  dependsOn = new Command(\`node-\${index}\`, { create: "true" }, { parent, dependsOn });
}
const factory = new talos.Provider("talos", { imageFactoryUrl: process.env.FACTORY });
const schematic = "customization: {}";
new talos.imagefactory.Schematic("schematic", { schematic }, { provider: factory });
const kubeconfig = readFileSync(process.env.KUBECONFIG, "utf8");
const provider = new Provider("kubernetes", { kubeconfig });
new Namespace("namespace", { metadata: { name: "bench" } }, { provider, retainOnDelete: true });
`,
};

/** Runs the Pulumi executable without the lab's wrapper script, which users do not have. */
async function runPulumi(lab: Lab, args: string[], options: Options = {}): Promise<string> {
  const env = { ...asUser, ...options.env };
  const result = await lab.spawn(programOf(pulumi()), [...args, "--non-interactive"], {
    ...options,
    env,
  });
  expect(result.exitCode, result.all).toBe(0);
  return result.stdout;
}

const previewOf = (lab: Lab, options?: Options) => () => runPulumi(lab, ["preview"], options);

/** Counts the resources of a stack, including its providers. */
async function countResources(lab: Lab, options?: Options): Promise<number> {
  return JSON.parse(await runPulumi(lab, ["stack", "export"], options)).deployment.resources.length;
}

/** Deploys the plain project to the lab's cluster, and returns the options to run Pulumi on it. */
async function deployPlainProject(lab: Lab, nodeCount: number): Promise<Options> {
  // It is inside this repository, where it finds the SDKs.
  mkdirSync(join(root, ".lab"), { recursive: true });
  const cwd = mkdtempSync(join(root, ".lab/plain-"));
  onTestFinished(() => rmSync(cwd, { recursive: true }));
  for (const [file, text] of Object.entries(plainProject)) writeFileSync(join(cwd, file), text);

  const env = {
    PULUMI_OPTION_STACK: "",
    PULUMI_OPTION_CONFIG_FILE: "",
    NODES: String(nodeCount),
    FACTORY: parse(lab.read("Pulumi.lab.yaml")).config["phoebe:imageFactoryUrl"],
  };
  await lab.writeCredentials();
  await runPulumi(lab, ["stack", "init", `plain-${nodeCount}`], { cwd, env });
  await runPulumi(lab, ["up", "--yes", "--skip-preview"], { cwd, env });
  return { cwd, env };
}

test("a preview of 4 nodes, compared with plain programs", async () => {
  const files = virtualIpPatch("10.90.0.10");
  const lab = await Lab.start("preview", { apps: "apps" }, { project, files });
  await lab.upWithoutCheck(asUser);
  const count = await countResources(lab);
  const minimal = await deployPlainProject(lab, 0);
  const minimalCount = await countResources(lab, minimal);
  const equal = await deployPlainProject(lab, Math.floor((count - minimalCount) / 2));
  const equalCount = await countResources(lab, equal);

  const [phoebe = 0, ...plain] = await compare(11, [
    previewOf(lab),
    previewOf(lab, equal),
    previewOf(lab, minimal),
  ]);
  report(`pulumi preview, 4 nodes and Flux, ${count} resources`, `${phoebe.toFixed(2)} s`);
  for (const [index, seconds] of plain.entries()) {
    const label = `  a plain program with ${[equalCount, minimalCount][index]} resources`;
    report(label, `${seconds.toFixed(2)} s, ratio ${(phoebe / seconds).toFixed(2)}`);
  }
});

/** Returns the peak resident memory of the process that evaluates the program. */
async function peakMegabytes(lab: Lab): Promise<number> {
  const probe = join(lab.folder, "memory.cjs");
  writeFileSync(
    probe,
    `if (process.argv.includes("--monitor")) process.on("exit", () =>
      require("fs").writeFileSync(__dirname + "/memory", String(process.resourceUsage().maxRSS)));`,
  );
  await runPulumi(lab, ["preview"], {
    env: { NODE_OPTIONS: `--require=${probe}` },
  });
  return Number(lab.read("memory")) / 1024;
}

async function startCluster(nodeCount: number): Promise<Lab> {
  const subnet = `10.161.${nodeCount}`;
  const settings = {
    endpoint: `https://${subnet}.11:6443`,
    nodes: nodes("bench", subnet, { controlPlane: 1, workers: nodeCount - 1 }),
    allowSchedulingOnControlPlanes: true,
  };
  const lab = await Lab.start(`bench-${nodeCount}`, settings, { project });
  await lab.upWithoutCheck(asUser);
  return lab;
}

test("the cost of further nodes and of unreachable nodes", async () => {
  const [smallLab, largeLab] = [await startCluster(1), await startCluster(50)];
  const smallPlain = await deployPlainProject(smallLab, 1);
  const largePlain = await deployPlainProject(largeLab, 50);
  const [small = 0, large = 0, plainSmall = 0, plainLarge = 0] = await compare(5, [
    previewOf(smallLab),
    previewOf(largeLab),
    previewOf(smallLab, smallPlain),
    previewOf(largeLab, largePlain),
  ]);
  const perNode = (seconds: number) => `${((seconds / 49) * 1000).toFixed(0)} ms`;
  report("pulumi preview, 1 node", `${small.toFixed(2)} s`);
  report("pulumi preview, 50 nodes", `${large.toFixed(2)} s`);
  report("  per further node", perNode(large - small));
  report("  the same in a plain program that reads no node", perNode(plainLarge - plainSmall));
  report("  peak memory", `${(await peakMegabytes(largeLab)).toFixed(0)} MB`);

  for (let worker = 1; worker <= 10; worker++) await largeLab.fault(`bench-w${worker}`, "hang");
  const [degraded = 0] = await compare(3, [previewOf(largeLab)]);
  report("  added by 10 nodes that time out", `${(degraded - large).toFixed(2)} s`);
});
