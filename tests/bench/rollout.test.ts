/** The time that bring-up and an upgrade take, compared with plain talosctl and Helm. */
import { cpSync, realpathSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { expect, test } from "vitest";
import { fetchChart, resolveChart } from "../../lib/config/apps/charts.ts";
import { type OpenedStack, openStack, readStack, type Stack } from "../../lib/config/load.ts";
import { readStackFile } from "../../lib/config/settings.ts";
import { Lab, nodes, root, toLoopback, virtualIpPatch } from "../e2e/lab.ts";
import {
  asUser,
  type Cost,
  measureCost,
  measureSeconds,
  median,
  report,
  useInstalledProject,
} from "./measure.ts";

const project = useInstalledProject();

const firstNode = toLoopback("10.162.0.11");
const server = `https://${firstNode}:6443`;

function startFourMachines(): Promise<Lab> {
  const settings = {
    endpoint: "https://10.162.0.8:6443",
    nodes: nodes("bench", "10.162.0", { controlPlane: 3, workers: 1 }),
    apps: "apps",
  };
  return Lab.start("bench", settings, { project, files: virtualIpPatch("10.162.0.8") });
}

async function poll(condition: () => Promise<boolean>): Promise<void> {
  while (!(await condition())) await delay(100);
}

/** Repeats a command until it succeeds. */
const retry = (lab: Lab, program: string, ...args: string[]) =>
  poll(async () => (await lab.spawn(program, args)).exitCode === 0);

const awaitApiServer = (lab: Lab, address: string) =>
  retry(lab, "kubectl", "get", "--raw", "/readyz", "--server", `https://${address}:6443`);

function stackOf(lab: Lab): Promise<Stack> {
  const file = relative(project, join(lab.folder, "Pulumi.lab.yaml"));
  return readStack(project, file, readStackFile(project, file));
}

/** Copies the last run's log to `.lab/bench/`. Its timestamps show where the time has gone. */
function keepLog(name: string): void {
  const copy = join(root, ".lab/bench", `${name}.log`);
  cpSync(realpathSync(join(project, ".phoebe/logs/latest")), copy);
}

/** Formats the median of some times, followed by all of them in their order. */
const formatSamples = (seconds: readonly number[]) =>
  `${median(seconds).toFixed(1)} s (${seconds.map((each) => each.toFixed(1)).join(", ")})`;

const secondsOf = (costs: readonly Cost[]) => costs.map(({ seconds }) => seconds);

function reportCosts(label: string, costs: readonly Cost[]): void {
  report(label, formatSamples(secondsOf(costs)));
  report("  processor time", formatSamples(costs.map((cost) => cost.processorSeconds)));
}

/** Wipes the machines and writes their configs to files. This is not timed. */
async function prepareScript(lab: Lab): Promise<OpenedStack> {
  await lab.writeCredentials();
  for (const { name } of await lab.machines()) await lab.power(name, "wipe");
  await poll(async () => (await lab.machines()).every(({ stage }) => stage === "maintenance"));

  const stack = await openStack(project, await stackOf(lab));
  for (const [hostname, config] of stack.secretConfigs)
    writeFileSync(join(lab.folder, `${hostname}.yaml`), config, { mode: 0o600 });
  return stack;
}

/** The reference: the fewest commands that create a cluster and install Flux, without checks. */
async function runScript(lab: Lab, stack: OpenedStack): Promise<void> {
  const installs = stack.nodes.map(({ address, hostname }) => {
    const file = join(lab.folder, `${hostname}.yaml`);
    return lab.run("talosctl", "apply-config", "--insecure", "--nodes", address, "--file", file);
  });
  await Promise.all(installs);
  await retry(lab, "talosctl", "bootstrap", "--nodes", firstNode, "--endpoints", firstNode);
  await awaitApiServer(lab, firstNode);

  for (const release of stack.releases) {
    const chart = await fetchChart(project, resolveChart(stack, release));
    const target = ["--namespace", release.namespace, "--kube-apiserver", server];
    const flags = ["--values", join(release.folder, "values.yaml"), "--create-namespace", "--wait"];
    await lab.run("helm", "install", release.name, chart, ...target, ...flags);
    if (!release.cni) continue;
    for (const { hostname } of stack.nodes)
      await retry(
        lab,
        "kubectl",
        "wait",
        `node/${hostname}`,
        "--for=condition=Ready",
        "-s",
        server,
      );
  }
}

/** Waits for every API server, as `pulumi up` does. */
async function awaitAllApiServers(lab: Lab, stack: OpenedStack): Promise<void> {
  for (const { address } of stack.nodes.filter(({ role }) => role === "controlplane"))
    await awaitApiServer(lab, address);
}

test("bring-up from bare machines to Flux", async () => {
  const phoebe: Cost[] = [];
  const script: Cost[] = [];
  const scriptWithWait: number[] = [];
  // Helm polls every two seconds, which makes a single sample unreliable.
  const rounds = Number(process.env.BENCH_ROUNDS ?? 3);
  for (let round = 0; round < rounds; round++) {
    const lab = await startFourMachines();
    phoebe.push(await measureCost(() => lab.upWithoutCheck(asUser)));
    keepLog(`bring-up-${round + 1}`);
    const stack = await prepareScript(lab);
    const cost = await measureCost(() => runScript(lab, stack));
    script.push(cost);
    scriptWithWait.push(
      cost.seconds + (await measureSeconds(() => awaitAllApiServers(lab, stack))),
    );
  }
  const ratioTo = (seconds: number[]) => (median(secondsOf(phoebe)) / median(seconds)).toFixed(2);
  reportCosts("4 bare machines to Flux, pulumi up", phoebe);
  reportCosts("4 bare machines to Flux, talosctl and Helm", script);
  report("  ratio (target: 1.50)", ratioTo(secondsOf(script)));
  report("the same script, until all API servers are ready", formatSamples(scriptWithWait));
  report("  ratio", ratioTo(scriptWithWait));
});

/**
 * The reference: `talosctl upgrade` for each node, and then a wait for its Node, its etcd member and
 * its API server. Like phoebe, it drains the node and reboots it through the firmware.
 */
async function upgradeWithTalosctl(lab: Lab, stack: Stack): Promise<void> {
  for (const { hostname, address, role, installerImage } of stack.nodes) {
    // The drain needs a control plane node as the endpoint, so this keeps those of the talosconfig.
    const flags = ["--image", installerImage, "--reboot-mode=powercycle"];
    await lab.run("talosctl", "upgrade", "--nodes", address, ...flags);
    await retry(lab, "kubectl", "wait", `node/${hostname}`, "--for=condition=Ready");
    if (role !== "controlplane") continue;
    await retry(lab, "talosctl", "etcd", "status", "--nodes", address, "--endpoints", address);
    await awaitApiServer(lab, address);
  }
}

test.each([
  ["fast", "1.50"],
  ["realistic", "1.10"],
])("a Talos upgrade of %s machines", async (speed, target) => {
  const lab = await startFourMachines();
  await lab.upWithoutCheck(asUser);
  await lab.writeCredentials();
  if (speed === "realistic") {
    for (const { name } of await lab.machines()) await lab.fault(name, "realistic-times");
    // This is phoebe's default, which a lab lowers.
    await lab.configure({ minReadySeconds: 30 });
  }
  await lab.configure({ talosVersion: "v1.14.2" });
  const phoebe = await measureCost(() => lab.upWithoutCheck(asUser));
  keepLog(`upgrade-${speed}`);
  reportCosts(`4 ${speed} machines upgraded, pulumi up`, [phoebe]);

  await lab.configure({ talosVersion: "v1.14.3" });
  const stack = await stackOf(lab);
  const script = await measureCost(() => upgradeWithTalosctl(lab, stack));
  for (const machine of await lab.machines()) expect(machine.talosVersion).toBe("v1.14.3");
  reportCosts(`4 ${speed} machines upgraded, talosctl and waits`, [script]);
  report(`  ratio (target: ${target})`, (phoebe.seconds / script.seconds).toFixed(2));
});

test("a rollout with a slow registry", async () => {
  const lab = await startFourMachines();
  await lab.upWithoutCheck(asUser);
  await lab.writeCredentials();
  await lab.configure({ talosVersion: "v1.14.2" });
  const fast = await measureSeconds(() => lab.upWithoutCheck(asUser));

  for (const { name } of await lab.machines()) await lab.fault(name, "slow-pull");
  const pull = await measureSeconds(() => lab.talosctl(firstNode, "image", "pull", "example/a:1"));
  await lab.configure({ talosVersion: "v1.14.3" });
  let output = "";
  const slow = await measureSeconds(async () => {
    output = (await lab.upWithoutCheck(asUser)).text;
  });

  report("one pull from a slow registry", `${pull.toFixed(1)} s`);
  report("4 nodes upgraded, fast registry", `${fast.toFixed(1)} s`);
  report("4 nodes upgraded, slow registry", `${slow.toFixed(1)} s`);
  report("  the step preflight", `${/ preflight updated \(([\d.]+)s\)/.exec(output)?.[1]} s`);
  report("  pulls waited for (target: 1)", ((slow - fast) / pull).toFixed(2));
});
