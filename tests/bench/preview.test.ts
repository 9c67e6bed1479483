/** The time and memory that an unchanged `pulumi preview` takes. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Options } from "execa";
import { expect, test } from "vitest";
import { parse } from "yaml";
import { programOf, pulumi } from "../../lab/tools.ts";
import { Lab, nodes, virtualIpPatch } from "../e2e/lab.ts";
import { measureSeconds, median, report } from "./measure.ts";

/** The baseline: one resource for each plugin that phoebe uses. */
const plainProject = {
  "Pulumi.yaml": "name: plain\nruntime: { name: nodejs, options: { typescript: false } }\n",
  "package.json": '{ "name": "plain", "type": "module", "main": "index.ts" }\n',
  "index.ts": `import { readFileSync } from "node:fs";
import { Command } from "@pulumi/command/local/command.js";
import { Provider } from "@pulumi/kubernetes/provider.js";
import { Namespace } from "@pulumi/kubernetes/core/v1/namespace.js";
import * as talos from "@pulumiverse/talos";

new Command("command", { create: "true" });
const factory = new talos.Provider("talos", { imageFactoryUrl: process.env.FACTORY });
const schematic = "customization: {}";
new talos.imagefactory.Schematic("schematic", { schematic }, { provider: factory });
const kubeconfig = readFileSync(process.env.KUBECONFIG, "utf8");
const provider = new Provider("kubernetes", { kubeconfig });
new Namespace("namespace", { metadata: { name: "bench" } }, { provider, retainOnDelete: true });
`,
};

/** Bypasses the lab's wrapper script, which users do not have. */
async function runPulumi(lab: Lab, args: string[], options: Options = {}): Promise<void> {
  const result = await lab.spawn(programOf(pulumi()), [...args, "--non-interactive"], options);
  expect(result.exitCode, result.all).toBe(0);
}

const timePreview = (lab: Lab, options?: Options) =>
  measureSeconds(() => runPulumi(lab, ["preview"], options));

/** Deploys the baseline to the lab's cluster, and returns the options to run Pulumi on it. */
async function deployPlainProject(lab: Lab, stack: string): Promise<Options> {
  const cwd = join(lab.folder, "plain");
  mkdirSync(cwd);
  for (const [file, text] of Object.entries(plainProject)) writeFileSync(join(cwd, file), text);

  const env = {
    PULUMI_OPTION_STACK: "",
    PULUMI_OPTION_CONFIG_FILE: "",
    LAB_PROGRAM: "index.ts",
    FACTORY: parse(lab.read(`Pulumi.${stack}.yaml`)).config["phoebe:imageFactoryUrl"],
  };
  await lab.writeCredentials();
  await runPulumi(lab, ["stack", "init", "plain"], { cwd, env });
  await runPulumi(lab, ["up", "--yes", "--skip-preview"], { cwd, env });
  return { cwd, env };
}

test.each([
  ["1 node", "phoebe", {}],
  ["4 nodes", "lab", { apps: "apps" }],
])("a preview of %s, compared with a plain program", async (size, stack, settings) => {
  const files = virtualIpPatch("10.90.0.10");
  const lab = await Lab.start(`bench-${stack}`, settings, { stack, files });
  await lab.up();
  const plainOptions = await deployPlainProject(lab, stack);

  const plain: number[] = [];
  const phoebe: number[] = [];
  for (let round = 0; round < 7; round++) {
    plain.push(await timePreview(lab, plainOptions));
    phoebe.push(await timePreview(lab));
  }
  report("pulumi preview, a plain program with the same plugins", `${median(plain).toFixed(2)} s`);
  report(`pulumi preview, ${size} and Flux`, `${median(phoebe).toFixed(2)} s`);
  report("  ratio (target: 1.40)", (median(phoebe) / median(plain)).toFixed(2));
});

async function medianPreviewSeconds(lab: Lab): Promise<number> {
  const samples: number[] = [];
  for (let round = 0; round < 5; round++) samples.push(await timePreview(lab));
  return median(samples);
}

/** Returns the peak resident memory of the process that evaluates the program. */
async function peakMegabytes(lab: Lab): Promise<number> {
  const probe = join(lab.folder, "memory.cjs");
  writeFileSync(
    probe,
    `if (process.argv.includes("--monitor")) process.on("exit", () =>
      require("fs").writeFileSync(__dirname + "/memory", String(process.resourceUsage().maxRSS)));`,
  );
  await runPulumi(lab, ["preview"], { env: { NODE_OPTIONS: `--require=${probe}` } });
  return Number(lab.read("memory")) / 1024;
}

async function previewClusterOf(nodeCount: number) {
  const lab = await Lab.start(`bench-${nodeCount}`, {
    endpoint: "https://10.161.0.11:6443",
    nodes: nodes("bench", "10.161.0", { controlPlane: 1, workers: nodeCount - 1 }),
    allowSchedulingOnControlPlanes: true,
  });
  await lab.up();
  const seconds = await medianPreviewSeconds(lab);
  report(`pulumi preview, a cluster of ${nodeCount}`, `${seconds.toFixed(2)} s`);
  return { lab, seconds };
}

test("the cost of further nodes and of unreachable nodes", async () => {
  const small = await previewClusterOf(1);
  await small.lab.stop();
  const { lab, seconds } = await previewClusterOf(50);
  const perNodeMs = ((seconds - small.seconds) / 49) * 1000;
  report("  per further node (target: 40 ms)", `${perNodeMs.toFixed(0)} ms`);
  report("  peak memory (target: 500 MB)", `${(await peakMegabytes(lab)).toFixed(0)} MB`);

  for (let worker = 1; worker <= 10; worker++) await lab.fault(`bench-w${worker}`, "hang");
  const added = (await medianPreviewSeconds(lab)) - seconds;
  report("  added by 10 nodes that time out (target: 3 s)", `${added.toFixed(2)} s`);
});
