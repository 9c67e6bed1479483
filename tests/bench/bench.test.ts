/**
 * `npm run bench`: what a run of the stack spends its time on. Machines differ, so each figure stands beside
 * another one of the same run.
 */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { execa } from "execa";
import { test } from "vitest";
import { readStack, readStackFile } from "../../config/load.ts";
import { fillConfig } from "../../config/render.ts";
import { openSecrets } from "../../config/secrets.ts";
import { goEnvironment } from "../../lab/go.ts";
import { programOf, pulumi as pulumiTool } from "../../lab/tools.ts";
import { Lab, nodes, root, toLoopback, virtualIpPatch } from "../e2e/lab.ts";

async function seconds(action: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await action();
  return (performance.now() - start) / 1000;
}

const median = (times: readonly number[]) =>
  [...times].sort((a, b) => a - b)[Math.floor(times.length / 2)] as number;
const print = (what: string, figure: string) =>
  process.stdout.write(`${what.padEnd(60)}${figure}\n`);

/** A program that has each of the stack's plugins do one thing: no preview can be faster. */
const small = `import { readFileSync } from "node:fs";
import { Command } from "@pulumi/command/local/command.js";
import { Provider } from "@pulumi/kubernetes/provider.js";
import { Namespace } from "@pulumi/kubernetes/core/v1/namespace.js";
import * as talos from "@pulumiverse/talos";
new Command("command", { create: "true" });
const factory = new talos.Provider("talos", { imageFactoryUrl: process.env.FACTORY });
new talos.imagefactory.Schematic("schematic", { schematic: "customization: {}" }, { provider: factory });
const options = { clusterIdentifier: "bench", upsertExistingObjects: true, enableSecretMutable: true, enableConfigMapMutable: true };
const provider = new Provider("kubernetes", { kubeconfig: readFileSync(process.env.KUBECONFIG, "utf8"), ...options });
new Namespace("namespace", { metadata: { name: "bench" } }, { provider, retainOnDelete: true });
`;

// The stack phoebe has one node, and lab has four.
test.each(["phoebe", "lab"])("a preview of %s", async (stack) => {
  const files = virtualIpPatch("10.90.0.10");
  const lab = await Lab.start(`bench-${stack}`, stack === "lab" ? { apps: "apps" } : {}, {
    stack,
    files,
  });
  await lab.up();
  await lab.writeCredentials();
  const folder = join(lab.folder, "small");
  mkdirSync(folder);
  writeFileSync(
    join(folder, "Pulumi.yaml"),
    "name: small\nruntime: { name: nodejs, options: { typescript: false } }\n",
  );
  writeFileSync(
    join(folder, "package.json"),
    '{ "name": "small", "type": "module", "main": "index.ts" }\n',
  );
  writeFileSync(join(folder, "index.ts"), small);
  const { imageFactoryUrl: FACTORY = "" } = readStackFile(
    root,
    `.lab/tests/bench-${stack}/Pulumi.${stack}.yaml`,
  ) as Record<string, string>;
  const inFolder = {
    cwd: folder,
    env: { PULUMI_OPTION_STACK: "", PULUMI_OPTION_CONFIG_FILE: "", FACTORY },
  };
  // The lab's own `pulumi` looks at the stack file first, which is no part of a preview.
  const program = programOf(pulumiTool());
  const pulumi = async (args: string[], options = {}) => {
    const { exitCode, all } = await lab.spawn(program, [...args, "--non-interactive"], options);
    if (exitCode !== 0) throw new Error(all);
  };
  await pulumi(["stack", "init", "small"], inFolder);
  await pulumi(["up", "--yes", "--skip-preview"], inFolder);
  const times: { small: number[]; phoebe: number[] } = { small: [], phoebe: [] };
  for (let round = 0; round < 7; round++) {
    times.small.push(await seconds(() => pulumi(["preview"], inFolder)));
    times.phoebe.push(await seconds(() => pulumi(["preview"])));
  }
  print(
    "pulumi preview, a small program with the same plugins",
    `${median(times.small).toFixed(2)} s`,
  );
  print(`pulumi preview, ${stack} unchanged`, `${median(times.phoebe).toFixed(2)} s`);
  print(
    "  against the small program",
    `${(median(times.phoebe) / median(times.small)).toFixed(2)} times`,
  );
});

async function medianPreview(lab: Lab): Promise<number> {
  const times: number[] = [];
  for (let round = 0; round < 5; round++)
    times.push(await seconds(() => lab.run("pulumi", "preview", "--non-interactive")));
  return median(times);
}

/** The peak resident memory of the process that evaluates the program in a preview. */
async function peakMegabytes(lab: Lab): Promise<number> {
  const [probe, result] = [join(lab.folder, "memory.cjs"), join(lab.folder, "memory.txt")];
  writeFileSync(
    probe,
    `if (process.argv.includes("--monitor")) process.on("exit", () =>
      require("fs").writeFileSync(${JSON.stringify(result)}, String(process.resourceUsage().maxRSS)));`,
  );
  await lab.spawn("pulumi", ["preview", "--non-interactive"], {
    env: { NODE_OPTIONS: `--require=${probe}` },
  });
  return Number(readFileSync(result, "utf8")) / 1024;
}

test("one more node in a preview", async () => {
  const medians: number[] = [];
  for (const count of [1, 50]) {
    const set = {
      endpoint: "https://10.161.0.11:6443",
      nodes: nodes("bench", "10.161.0", 1, count - 1),
      allowSchedulingOnControlPlanes: true,
    };
    const lab = await Lab.start(`bench-${count}`, set);
    await lab.up();
    const unchanged = await medianPreview(lab);
    print(`pulumi preview, unchanged, ${count} nodes`, `${unchanged.toFixed(2)} s`);
    medians.push(unchanged);
    print("  peak memory of the program", `${(await peakMegabytes(lab)).toFixed(0)} MB`);
    if (count > 1) {
      // Nodes that time out instead of failing at once add up to the probe's limit of two seconds.
      for (const { hostname } of set.nodes.slice(-10)) await lab.fault(hostname, "drop");
      print(
        "  what 10 unreachable nodes add",
        `${((await medianPreview(lab)) - unchanged).toFixed(2)} s`,
      );
    }
    await lab.stop();
  }
  const [one = 0, fifty = 0] = medians;
  print("  one more node", `${(((fifty - one) / 49) * 1000).toFixed(0)} ms`);
});

test("from bare machines to Flux, and a Talos upgrade", async () => {
  const set = {
    endpoint: "https://10.162.0.8:6443",
    nodes: nodes("bench", "10.162.0", 3, 1),
    apps: "apps",
  };
  const lab = await Lab.start("bench", set, { files: virtualIpPatch("10.162.0.8") });
  const stack = await seconds(() => lab.up());

  // The same cluster by a plain script, as fast as its commands can follow each other.
  await lab.writeCredentials();
  for (const { name } of await lab.machines()) await lab.power(name, "wipe");
  while ((await lab.machines()).some(({ stage }) => stage !== "maintenance")) await delay(100);
  const script = await plainScript(lab);
  print("4 bare machines to Flux, pulumi up", `${stack.toFixed(1)} s`);
  print("4 bare machines to Flux, by talosctl and Helm alone", `${script.toFixed(1)} s`);
  print("  the one against the other", `${(stack / script).toFixed(2)} times`);

  // What a node takes by itself. An upgrade goes through the firmware, too.
  const machines = await lab.machines();
  const reboots = await seconds(async () => {
    for (const { name, address, bootID } of machines) {
      await lab.talosctl(address, "reboot", "--mode=powercycle", "--wait=false");
      for (;;) {
        const now = await lab.machine(name);
        if (now.stage === "running" && now.bootID !== bootID) break;
        await delay(100);
      }
    }
  });
  await lab.configure({ talosVersion: "v1.14.2" });
  const upgrade = await seconds(() => lab.up());
  print("4 nodes rebooted by hand, one after the other", `${reboots.toFixed(1)} s`);
  print("4 nodes upgraded by pulumi up", `${upgrade.toFixed(1)} s`);
  print("  what it adds, for each node", `${((upgrade - reboots) / machines.length).toFixed(1)} s`);
});

async function plainScript(lab: Lab): Promise<number> {
  const helm = join(root, ".lab/tests/helm");
  await execa("go", ["build", "-buildvcs=false", "-o", helm, "helm.sh/helm/v3/cmd/helm"], {
    cwd: join(root, "lab/tools/helm"),
    env: goEnvironment,
  });
  const stackFile = ".lab/tests/bench/Pulumi.lab.yaml";
  const stack = await readStack(root, stackFile, readStackFile(root, stackFile));
  const { bundle } = await openSecrets(root, stack.secrets, []);
  for (const node of stack.nodes) {
    const config = await fillConfig(
      node,
      stack.configs.get(node.hostname) ?? "",
      bundle,
      new Map(),
    );
    writeFileSync(join(lab.folder, `${node.hostname}.yaml`), config, { mode: 0o600 });
  }
  const first = toLoopback("10.162.0.11");
  const server = `https://${first}:6443`;
  const until = async (name: string, ...args: string[]) => {
    while ((await lab.spawn(name, args)).exitCode !== 0) await delay(100);
  };
  const install = async (namespace: string, name: string) => {
    const values = join(root, "apps", namespace, name, "values.yaml");
    const chart = join(root, "lab/charts", name);
    await lab.run(
      helm,
      "install",
      name,
      chart,
      "--values",
      values,
      "--namespace",
      namespace,
      "--create-namespace",
      "--wait",
      "--kube-apiserver",
      server,
    );
  };
  return seconds(async () => {
    const apply = (address: string, hostname: string) =>
      lab.run(
        "talosctl",
        "apply-config",
        "--insecure",
        "--nodes",
        address,
        "--file",
        join(lab.folder, `${hostname}.yaml`),
      );
    await Promise.all(stack.nodes.map(({ address, hostname }) => apply(address, hostname)));
    await until("talosctl", "bootstrap", "--nodes", first, "--endpoints", first);
    await until("kubectl", "get", "--raw", "/readyz", "--server", server);
    await install("kube-system", "cilium");
    for (const { hostname } of stack.nodes)
      await until(
        "kubectl",
        "wait",
        `node/${hostname}`,
        "--for=condition=Ready",
        "--server",
        server,
      );
    await install("kube-system", "coredns");
    await install("flux-system", "flux2");
  });
}
