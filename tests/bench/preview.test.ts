/** The time and memory that an unchanged `pulumi preview` takes. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Options } from "execa";
import { beforeAll, expect, test } from "vitest";
import { parse } from "yaml";
import { programOf, pulumi } from "../../lab/tools.ts";
import { Lab, nodes, virtualIpPatch } from "../e2e/lab.ts";
import { buildPackage, fromPackage, measureSeconds, median, report } from "./measure.ts";

beforeAll(buildPackage, 300_000);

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
async function runPulumi(lab: Lab, args: string[], options: Options = {}): Promise<void> {
  const result = await lab.spawn(programOf(pulumi()), [...args, "--non-interactive"], options);
  expect(result.exitCode, result.all).toBe(0);
}

const timePreview = (lab: Lab, options?: Options) =>
  measureSeconds(() => runPulumi(lab, ["preview"], options));

/** Deploys the plain project to the lab's cluster, and returns the options to run Pulumi on it. */
async function deployPlainProject(lab: Lab, nodeCount = 0): Promise<Options> {
  const cwd = join(lab.folder, "plain");
  mkdirSync(cwd);
  for (const [file, text] of Object.entries(plainProject)) writeFileSync(join(cwd, file), text);

  const env = {
    PULUMI_OPTION_STACK: "",
    PULUMI_OPTION_CONFIG_FILE: "",
    LAB_PROGRAM: "index.ts",
    NODES: String(nodeCount),
    FACTORY: parse(lab.read("Pulumi.lab.yaml")).config["phoebe:imageFactoryUrl"],
  };
  await lab.writeCredentials();
  await runPulumi(lab, ["stack", "init", "plain"], { cwd, env });
  await runPulumi(lab, ["up", "--yes", "--skip-preview"], { cwd, env });
  return { cwd, env };
}

/** Returns each preview's median seconds. They take turns, so that all run under the same load. */
async function compare(...previews: (() => Promise<number>)[]): Promise<number[]> {
  const series = previews.map((preview) => ({ preview, samples: [] as number[] }));
  for (let round = 0; round < 11; round++) {
    for (const { preview, samples } of series) samples.push(await preview());
  }
  return series.map(({ samples }) => median(samples));
}

test("a preview of 4 nodes, compared with a plain program", async () => {
  const lab = await Lab.start(
    "bench-lab",
    { apps: "apps" },
    { files: virtualIpPatch("10.90.0.10") },
  );
  let plainOptions: Options | undefined;

  for (const [name, env] of [
    ["the package", fromPackage],
    ["a source checkout", {}],
  ] as const) {
    await lab.upWithoutCheck(env);
    plainOptions ??= await deployPlainProject(lab);
    const [plain = 0, phoebe = 0] = await compare(
      () => timePreview(lab, plainOptions),
      () => timePreview(lab, { env }),
    );
    report("pulumi preview, a plain program with the same plugins", `${plain.toFixed(2)} s`);
    report(`pulumi preview, 4 nodes and Flux, from ${name}`, `${phoebe.toFixed(2)} s`);
    report("  ratio", (phoebe / plain).toFixed(2));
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
    env: { ...fromPackage, NODE_OPTIONS: `--require=${probe}` },
  });
  return Number(lab.read("memory")) / 1024;
}

async function startCluster(nodeCount: number): Promise<Lab> {
  const subnet = `10.161.${nodeCount}`;
  const lab = await Lab.start(`bench-${nodeCount}`, {
    endpoint: `https://${subnet}.11:6443`,
    nodes: nodes("bench", subnet, { controlPlane: 1, workers: nodeCount - 1 }),
    allowSchedulingOnControlPlanes: true,
  });
  await lab.upWithoutCheck(fromPackage);
  return lab;
}

test("the cost of further nodes and of unreachable nodes", async () => {
  const [smallLab, largeLab] = [await startCluster(1), await startCluster(50)];
  const previewOf = (lab: Lab) => () => timePreview(lab, { env: fromPackage });
  const smallPlain = await deployPlainProject(smallLab, 1);
  const largePlain = await deployPlainProject(largeLab, 50);
  const [small = 0, large = 0, plainSmall = 0, plainLarge = 0] = await compare(
    previewOf(smallLab),
    previewOf(largeLab),
    () => timePreview(smallLab, smallPlain),
    () => timePreview(largeLab, largePlain),
  );
  const perNode = (seconds: number) => `${((seconds / 49) * 1000).toFixed(0)} ms`;
  report("pulumi preview, 1 node", `${small.toFixed(2)} s`);
  report("pulumi preview, 50 nodes", `${large.toFixed(2)} s`);
  report("  per further node", perNode(large - small));
  report("  the same in a plain program that reads no node", perNode(plainLarge - plainSmall));
  report("  peak memory", `${(await peakMegabytes(largeLab)).toFixed(0)} MB`);

  for (let worker = 1; worker <= 10; worker++) await largeLab.fault(`bench-w${worker}`, "hang");
  const [degraded = 0] = await compare(previewOf(largeLab));
  report("  added by 10 nodes that time out", `${(degraded - large).toFixed(2)} s`);
});
