/**
 * `npm run acceptance`: takes machines that may be wiped through a cluster's life, with the stack as it is. After
 * each step it asks the machines and Kubernetes themselves whether they are what was declared.
 *   1. Do the machines wait in maintenance mode, and which disk is Talos installed on?
 *   2. Make a stack for them, with new secrets and a state of its own, in a folder below .acceptance/
 *   3. For each step: declare it, `pulumi up`, `pulumi up` again, which has to change nothing, and look
 *   4. Say what came of it, how to go on, and how the machines are given back
 */
import { randomUUID } from "node:crypto";
import {
  appendFileSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from "node:fs";
import { Command } from "commander";
import { parse, parseAllDocuments, stringify } from "yaml";
import { runCommand } from "../../cli/run-command.ts";
import { RetryableError } from "../../clients/errors.ts";
import type { KubernetesNode } from "../../clients/kubernetes-types.ts";
import { runProgram } from "../../clients/process.ts";
import { abortOnSignals, systemClock } from "../../clients/system.ts";
import { Talosctl } from "../../clients/talosctl.ts";
import { readTable } from "../../clients/talosctl-output.ts";
import { talosCredentials } from "../../config/certificates.ts";
import { Errors, UserError } from "../../config/errors.ts";
import { type OpenedStack, openStack, readStack, readStackFile } from "../../config/load.ts";
import { changesBetween, placesOf } from "../../config/machine-config.ts";
import { projectRoot as root } from "../../config/paths.ts";
import { type Node, typed } from "../../config/schema.ts";
import { minorOf } from "../../config/versions.ts";
import { waitFor } from "../../rollout/wait.ts";

const stopped = abortOnSignals();
const waiting = {
  clock: systemClock,
  report: () => {},
  log: console.error,
  signal: stopped,
  cluster: { nodeTimeoutSeconds: 1800 },
};

interface Options {
  readonly disk?: readonly string[];
  readonly set?: readonly string[];
  readonly toSchematic?: string;
  readonly toTalos?: string;
  readonly skip?: readonly string[];
  readonly continue?: boolean;
}

const repeated = (value: string, before: readonly string[] = []) => [...before, value];

await new Command("npm run acceptance --")
  .showHelpAfterError()
  .description(
    "Takes machines that wait in Talos's maintenance mode through a cluster's life. THEIR DISKS ARE WIPED.",
  )
  .argument(
    "<addresses...>",
    "of three machines or more, three become control plane nodes; of fewer, one does",
  )
  .option(
    "--disk <device>",
    "the disk for Talos, where a machine has several; can be repeated",
    repeated,
  )
  .option(
    "--set <key=value>",
    "a key of the stack file, such as nodeTimeout=3600; can be repeated",
    repeated,
  )
  .option(
    "--to-schematic <file>",
    "the schematic that the nodes change to, instead of one with util-linux-tools",
  )
  .option("--to-talos <version>", "the Talos version that the nodes change to")
  .option("--skip <step>", "leaves a step out; can be repeated", repeated)
  .option("--continue", "goes on with the last run, after the last step that passed")
  .action((addresses: string[], options: Options) =>
    runCommand(() => acceptance(addresses, options)),
  )
  .parseAsync();

type Machine = Pick<Node, "hostname" | "role" | "address" | "installDisk">;

interface Settings {
  readonly swappiness: string;
  readonly environment?: Readonly<Record<string, string>>;
}

interface Step {
  readonly name: string;
  readonly what: string;
  /** Why it is left out. */
  readonly skipped?: string | false;
  /** What changes in the stack file. */
  readonly declares?: Readonly<Record<string, unknown>>;
  /** What all nodes have in their machine config from now on. */
  readonly settings?: Settings;
  /** What is done and looked at besides. */
  readonly also?: (log: string) => Promise<unknown>;
  /** Whether every node reboots. Otherwise none may. */
  readonly reboots?: boolean;
  /** The nodes that run afterwards, where those are not the declared ones. */
  readonly runs?: readonly Machine[];
}

function stepsFor(
  machines: readonly Machine[],
  folder: string,
  { toSchematic, toTalos, skip }: Options,
): Step[] {
  const last = machines.at(-1) as Machine;
  const others = machines.slice(0, -1);
  const alone = others.length === 0 && "there is only one machine";
  const steps: Step[] = [
    {
      name: "bring-up",
      what: "the machines become a cluster",
      also: async () => {
        const output = ["stack", "output", "kubeconfig", "--show-secrets", "--stack=acceptance"];
        writeFileSync(`${folder}/kubeconfig`, await runProgram("pulumi", output));
        const data = {
          apiVersion: "v1",
          kind: "ConfigMap",
          metadata: { name: "acceptance" },
          data: { written: folder },
        };
        await runProgram("kubectl", ["apply", "--filename=/dev/stdin"], {
          inputs: [JSON.stringify(data)],
        });
      },
    },
    {
      name: "live-change",
      what: "a kernel parameter changes, and no node reboots",
      settings: { swappiness: "11" },
      also: () => expectSwappiness(machines, "11"),
    },
    {
      name: "reboot",
      what: "Talos gets an environment variable, for which every node reboots",
      settings: { swappiness: "12", environment: { ACCEPTANCE: "true" } },
      also: () => expectSwappiness(machines, "12"),
      reboots: true,
    },
    {
      name: "schematic",
      what: "the nodes change to another schematic",
      declares: { schematic: toSchematic ?? `${folder}/other-schematic.yaml` },
      reboots: true,
    },
    {
      name: "upgrade",
      what: `the nodes change to Talos ${toTalos}`,
      skipped: !toTalos && "no --to-talos <version> was given",
      declares: { talosVersion: toTalos },
      reboots: true,
    },
    {
      name: "undeclare",
      what: `${last.hostname} is taken out of the stack file, and runs on`,
      skipped: alone,
      declares: { nodes: others },
      runs: machines,
    },
    {
      name: "remove-node",
      what: `phoebe remove-node ${last.hostname} --reset`,
      skipped: alone,
      declares: { nodes: others },
      also: async (log) => {
        // A run that was interrupted may have removed it.
        if (await kubectl("get", "node", last.hostname, "--ignore-not-found", "--output=name"))
          await logged(log, process.execPath, [
            "cli/main.ts",
            "remove-node",
            last.hostname,
            "--reset",
            "--yes",
          ]);
        await disksOf(last.address);
      },
    },
  ];
  return steps.map((step) => (skip?.includes(step.name) ? { ...step, skipped: "--skip" } : step));
}

/** What is kept for --continue. */
interface Progress {
  readonly machines: readonly Machine[];
  /** What each step that passed took. */
  readonly passed: Record<string, string>;
  /** The boot ID of each node after the last of them. */
  boots: Readonly<Record<string, string>>;
}

async function acceptance(addresses: readonly string[], options: Options): Promise<number> {
  process.chdir(root);
  process.umask(0o077); // the folder holds the cluster's secrets
  const settings = readSettings(options.set);
  if (Number(settings.nodeTimeout))
    waiting.cluster.nodeTimeoutSeconds = Number(settings.nodeTimeout);

  // 1.
  const folder = options.continue
    ? lastFolder()
    : `.acceptance/${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}`;
  const progress: Progress = options.continue
    ? JSON.parse(readFileSync(`${folder}/progress.json`, "utf8"))
    : { machines: await findMachines(addresses, options.disk), passed: {}, boots: {} };
  const { machines, passed } = progress;
  const its = machines.map(({ address }) => address).join(" ");
  if (its !== addresses.join(" "))
    throw new UserError(`The last run was with ${its}, and no other can be continued.`);

  // 2. What is wrong in any step is said before a machine is touched.
  let values = await makeStack(folder, machines, settings);
  const errors = new Errors();
  const steps = stepsFor(machines, folder, options);
  const names = steps.slice(1).map(({ name }) => name);
  const unknown = options.skip?.find((name) => !names.includes(name));
  if (unknown)
    throw new UserError(
      `--skip ${unknown}: the steps that can be left out are ${names.join(", ")}.`,
    );
  const plan: { step: Step; values: Record<string, unknown> }[] = [];
  for (const step of steps.filter(({ skipped }) => !skipped)) {
    values = { ...values, ...step.declares };
    plan.push({ step, values });
    await errors.wait(readStack(root, "Pulumi.acceptance.yaml", values));
  }
  errors.throwIfAny();
  const keep = () => writeFileSync(`${folder}/progress.json`, JSON.stringify(progress));
  keep();
  console.log("THE DISKS OF THESE MACHINES ARE WIPED:");
  for (const { hostname, address, role, installDisk } of machines)
    console.log(`  ${hostname}  ${address}  ${role}, Talos on ${installDisk}`);
  console.log(
    `A machine may take ${settings.nodeTimeout} s to boot, to pull images or to become healthy\n(--set nodeTimeout). Logs are in ${folder}/.`,
  );

  // 3.
  let failed = "";
  const how = () => (stopped.aborted ? "stopped" : "FAILED");
  for (const [index, { step, values }] of plan.entries()) {
    if (failed || passed[step.name]) continue;
    console.log(`\n${index + 1}/${plan.length} ${step.name}: ${step.what}`);
    const [start, log] = [Date.now(), `${folder}/${step.name}.log`];
    try {
      writeStackFile(folder, values);
      if (step.settings)
        writeFileSync(
          `${folder}/patches/global/acceptance.yaml`,
          patchFor(step.settings, values.talosContract),
        );
      const up = [
        "up",
        "--stack=acceptance",
        `--config-file=${folder}/Pulumi.acceptance.yaml`,
        "--yes",
        "--skip-preview",
      ];
      up.push("--non-interactive", "--color=never", "--suppress-outputs");
      const took = await logged(log, "pulumi", up);
      await waitFor(waiting, step.name, async () => step.also?.(log));
      const again = await logged(log, "pulumi", [...up, "--expect-no-changes"]);
      console.log(`  pulumi up took ${took}, and again ${again}, without a change`);
      // Pulumi has waited until all was well, so little time is left for what is not.
      const options = { timeoutSeconds: 300 };
      const opened = await openStack(
        root,
        await readStack(root, "Pulumi.acceptance.yaml", values),
        { charts: false },
      );
      progress.boots = await waitFor(
        waiting,
        "what was declared",
        () => look(opened, step, progress.boots, folder),
        options,
      );
      passed[step.name] = since(start);
      keep();
    } catch (error) {
      if (!(error instanceof UserError)) throw error;
      failed = step.name;
      console.log(
        `  ${how()} after ${since(start)}, see ${log}\n${error.message.replace(/^/gm, "  ")}`,
      );
    }
  }

  // 4.
  console.log();
  for (const { name, skipped } of steps) {
    const outcome = passed[name]
      ? `passed in ${passed[name]}`
      : skipped
        ? `skipped: ${skipped}`
        : name === failed
          ? how()
          : "not run";
    console.log(`${name.padEnd(12)} ${outcome}`);
  }
  const words = process.argv.slice(2).filter((word) => word !== "--continue");
  const again = words.map((word) => (/[^\w.:/=-]/.test(word) ? `'${word}'` : word));
  if (failed)
    console.log(
      `\n# To go on with ${failed}:\nnpm run acceptance -- ${again.join(" ")} --continue`,
    );
  const running = passed["remove-node"] ? machines.slice(0, -1) : machines;
  const workersFirst = running.map(({ address }) => address).reverse();
  console.log(`
# To look at the cluster:
export KUBECONFIG=${process.env.KUBECONFIG}
export TALOSCONFIG=${process.env.TALOSCONFIG}

# To give the machines back, wiped:
for ip in ${workersFirst.join(" ")}; do
  talosctl -n $ip -e $ip reset --graceful=false --reboot --wait=false \\
    --system-labels-to-wipe STATE --system-labels-to-wipe EPHEMERAL
done`);
  return failed ? 1 : 0;
}

/** From contract v1.14 on each setting has a document of its own. */
function patchFor({ swappiness, environment }: Settings, talosContract: unknown): string {
  const sysctls = { "vm.swappiness": swappiness };
  if (minorOf(String(talosContract)) < minorOf("v1.14"))
    return stringify({ machine: { sysctls, ...(environment ? { env: environment } : {}) } });
  const documents = [
    { kind: "SysctlConfig", params: sysctls },
    ...(environment ? [{ kind: "EnvironmentConfig", variables: environment }] : []),
  ];
  return documents
    .map((document) => stringify({ apiVersion: "v1alpha1", ...document }))
    .join("---\n");
}

function readSettings(settings: readonly string[] = []): Record<string, unknown> {
  const { talosVersion, talosContract, kubernetesVersion } = readStackFile(root, "Pulumi.lab.yaml");
  const given = settings.map((setting) => {
    const [, key = "", value = ""] = /^(?:phoebe:)?(\w+)=(.*)$/s.exec(setting) ?? [];
    if (!key)
      throw new UserError(
        `--set ${setting}: write <key>=<value>, for example --set nodeTimeout=3600.`,
      );
    if (["nodes", "secrets"].includes(key))
      throw new UserError(`--set ${key}: a run makes its own.`);
    return [key, typed(key, value)];
  });
  return {
    talosVersion,
    talosContract,
    kubernetesVersion,
    nodeTimeout: 1800,
    ...Object.fromEntries(given),
  };
}

function lastFolder(): string {
  const all = existsSync(".acceptance") ? readdirSync(".acceptance").sort() : [];
  const last = all.findLast((name) => existsSync(`.acceptance/${name}/progress.json`));
  if (!last) throw new UserError("There is no run that could be continued.");
  return `.acceptance/${last}`;
}

/** Waits for the machines, and gives each a name, a role and a disk. */
async function findMachines(
  addresses: readonly string[],
  named: readonly string[] = [],
): Promise<Machine[]> {
  const controlPlane = addresses.length < 3 ? 1 : 3;
  const find = async (address: string, index: number): Promise<Machine> => {
    const disks = await disksOf(address);
    const [disk, ...more] = disks.filter(({ dev_path: device, readonly, cdrom, transport }) =>
      named.length > 0 ? named.includes(device) : !readonly && !cdrom && transport !== "usb",
    );
    if (!disk || more.length > 0) {
      const all = disks
        .map(({ dev_path: device, pretty_size: size }) => `${device} (${size})`)
        .join(", ");
      throw new UserError(
        `${address}: say which disk is wiped for Talos, by --disk <device>. The machine has ${all}.`,
      );
    }
    const name = index < controlPlane ? `c${index + 1}` : `w${index - controlPlane + 1}`;
    return {
      hostname: name,
      role: index < controlPlane ? "controlplane" : "worker",
      address,
      installDisk: disk.dev_path,
    };
  };
  const errors = new Errors();
  const machines = await Promise.all(
    addresses.map((address, index) => errors.wait(find(address, index))),
  );
  errors.throwIfAny();
  return machines as Machine[];
}

type Disk = {
  dev_path: string;
  pretty_size: string;
  readonly: boolean;
  cdrom: boolean;
  transport?: string;
};

/** Waits until a machine is in maintenance mode, in which it answers everybody. A node does not. */
function disksOf(address: string): Promise<Disk[]> {
  return waitFor(waiting, `the machine at ${address}`, async () => {
    const asked = runProgram(
      "talosctl",
      ["get", "disks", "--insecure", "--nodes", address, "--output=yaml"],
      { signal: stopped },
    );
    const answer = await asked.catch((error: Error) => {
      if (!/certificate|tls:/i.test(error.message)) throw error;
      throw new UserError(
        `${address} is a node of a cluster, and does not wait in maintenance mode.`,
      );
    });
    return parseAllDocuments(answer).map((document) => (document.toJS() as { spec: Disk }).spec);
  });
}

/** Writes the stack's files and returns its configuration. With --continue the owner's are copied again. */
async function makeStack(
  folder: string,
  machines: readonly Machine[],
  settings: Record<string, unknown>,
): Promise<Record<string, unknown>> {
  const endpoint = `https://${machines[0]?.address}:6443`;
  for (const part of ["patches/global", "state"])
    mkdirSync(`${folder}/${part}`, { recursive: true });
  if (settings.patches) cpSync(String(settings.patches), `${folder}/patches`, { recursive: true });
  cpSync("apps", `${folder}/apps`, { recursive: true });
  for (const file of readdirSync(`${folder}/apps`, { recursive: true, encoding: "utf8" })) {
    // Helm's own limit is five minutes, in which a slow machine has not pulled the images.
    if (
      file.endsWith("/release.yaml") &&
      !/^timeout:/m.test(readFileSync(`${folder}/apps/${file}`, "utf8"))
    )
      appendFileSync(`${folder}/apps/${file}`, `timeout: ${settings.nodeTimeout}\n`);
  }
  writeFileSync(`${folder}/schematic.yaml`, "customization: {}\n");
  const tools = { systemExtensions: { officialExtensions: ["siderolabs/util-linux-tools"] } };
  writeFileSync(`${folder}/other-schematic.yaml`, stringify({ customization: tools }));

  delete process.env.PULUMI_CONFIG_PASSPHRASE;
  Object.assign(process.env, {
    PULUMI_BACKEND_URL: `file://${root}/${folder}/state?metadata=skip`,
    PULUMI_CONFIG_PASSPHRASE_FILE: `${root}/${folder}/passphrase`,
    // By these phoebe remove-node finds the stack.
    PULUMI_OPTION_STACK: "acceptance",
    PULUMI_OPTION_CONFIG_FILE: `${root}/${folder}/Pulumi.acceptance.yaml`,
    KUBECONFIG: `${root}/${folder}/kubeconfig`,
    TALOSCONFIG: `${root}/${folder}/talosconfig`,
  });
  const secrets = `${folder}/talsecret.yaml`;
  if (!existsSync(`${folder}/Pulumi.acceptance.yaml`)) {
    await runProgram("talosctl", [
      "gen",
      "secrets",
      "--talos-version",
      String(settings.talosContract),
      "--output-file",
      secrets,
    ]);
    const talosconfig = ["--output-types=talosconfig", `--output=${folder}/talosconfig`];
    await runProgram("talosctl", [
      "gen",
      "config",
      "acceptance",
      endpoint,
      "--with-secrets",
      secrets,
      ...talosconfig,
    ]);
    writeFileSync(`${folder}/passphrase`, randomUUID());
    // Pulumi writes the salt of its encryption into the stack file beside the project's.
    copyFileSync("Pulumi.yaml", `${folder}/Pulumi.yaml`);
    await runProgram("pulumi", [
      "stack",
      "init",
      "--stack=acceptance",
      "--no-select",
      "--non-interactive",
      `--cwd=${folder}`,
    ]);
  }
  return {
    ...{
      clusterName: "acceptance",
      endpoint,
      allowSchedulingOnControlPlanes: true,
      backupDir: `${folder}/backups`,
    },
    ...{ schematic: `${folder}/schematic.yaml`, apps: `${folder}/apps` },
    ...settings,
    ...{ nodes: machines, secrets, patches: `${folder}/patches` },
  };
}

function writeStackFile(folder: string, values: Record<string, unknown>): void {
  const file = `${folder}/Pulumi.acceptance.yaml`;
  const config = Object.fromEntries(
    Object.entries(values).map(([key, value]) => [`phoebe:${key}`, value]),
  );
  writeFileSync(file, stringify({ ...parse(readFileSync(file, "utf8")), config }));
}

/** Throws RetryableError with everything that is not as declared. Returns the boot ID of each node. */
async function look(
  { nodes, talosVersion, kubernetesVersion, secretConfigs, bundle }: OpenedStack,
  { runs = nodes, reboots = false }: Step,
  before: Progress["boots"],
  folder: string,
): Promise<Record<string, string>> {
  const inOrder = (names: readonly string[]) => names.toSorted().join(", ");
  const names = inOrder(runs.map(({ hostname }) => hostname));
  const controlPlane = runs.filter(({ role }) => role === "controlplane");
  const schematic = nodes[0]?.schematic.id ?? "";

  const problems: string[] = [];
  const expect = (what: string, found: unknown, declared: unknown) => {
    if (found !== declared) problems.push(`${what} is ${found}, and not ${declared}`);
  };
  const { items } = JSON.parse(await kubectl("get", "nodes", "--output=json")) as {
    items: KubernetesNode[];
  };
  expect(
    "the list of nodes in Kubernetes",
    inOrder(items.map(({ metadata }) => metadata.name)),
    names,
  );
  for (const { metadata, spec, status } of items) {
    expect(
      `Ready of ${metadata.name}`,
      status.conditions?.find(({ type }) => type === "Ready")?.status,
      "True",
    );
    expect(`unschedulable of ${metadata.name}`, spec.unschedulable, undefined);
    expect(`the kubelet of ${metadata.name}`, status.nodeInfo.kubeletVersion, kubernetesVersion);
  }
  const data = await kubectl(
    "get",
    "configmap",
    "acceptance",
    "--ignore-not-found",
    "--output=jsonpath={.data.written}",
  );
  expect("what was written to Kubernetes at first", data, folder);
  const members = readTable(await talosctl(controlPlane[0]?.address ?? "", "etcd", "members")).map(
    ({ HOSTNAME: name = "" }) => name,
  );
  expect(
    "the list of etcd's members",
    inOrder(members),
    inOrder(controlPlane.map(({ hostname }) => hostname)),
  );

  const boots: Record<string, string> = {};
  const talos = new Talosctl(talosCredentials(bundle));
  for (const node of runs) {
    const { hostname } = node;
    for (const system of await talos.systemStates([node.address])) {
      expect(`the Talos version of ${hostname}`, system.talosVersion, talosVersion);
      expect(`the schematic of ${hostname}`, system.schematicId, schematic);
      const places = placesOf(
        changesBetween(system.active, secretConfigs.get(hostname) ?? system.active),
      );
      if (places.length > 0)
        problems.push(`${hostname}: its config differs in ${places.join(", ")}`);
    }
    boots[hostname] = await talos.bootId(node.address);
    if (before[hostname])
      expect(`whether ${hostname} has rebooted`, boots[hostname] !== before[hostname], reboots);
  }
  if (problems.length > 0) throw new RetryableError(problems.join("; "));
  const rebooted =
    Object.keys(before).length === 0 ? "" : `, ${reboots ? "every" : "no"} node rebooted`;
  console.log(
    `  Kubernetes ${kubernetesVersion}: ${names} Ready, ${members.length} in etcd, data intact`,
  );
  console.log(`  Talos ${talosVersion}, schematic ${schematic.slice(0, 12)}…${rebooted}`);
  return boots;
}

async function expectSwappiness(machines: readonly Machine[], expected: string): Promise<void> {
  for (const { hostname, address } of machines) {
    const found = (await talosctl(address, "read", "/proc/sys/vm/swappiness")).trim();
    if (found !== expected)
      throw new RetryableError(`vm.swappiness on ${hostname} is ${found}, and not ${expected}`);
  }
}

function kubectl(...args: string[]): Promise<string> {
  return runProgram("kubectl", args, { signal: stopped });
}

function talosctl(address: string, ...args: string[]): Promise<string> {
  return runProgram("talosctl", [...args, "--nodes", address, "--endpoints", address], {
    signal: stopped,
  });
}

/** Runs a program with its output in the log, and says every minute how far it is. Returns what it took. */
async function logged(log: string, program: string, args: readonly string[]): Promise<string> {
  const start = Date.now();
  const lines: string[] = [];
  const onLine = (line: string) => {
    lines.push(line);
    appendFileSync(log, `${line}\n`);
  };
  const everyMinute = setInterval(() => {
    // " +  command:local:Command bootstrap creating (14s) waiting for the API server …"
    const last = lines.findLast((line) => /^\W+\w+:\S+ /.test(line)) ?? "";
    const what = last.replace(/^\W+\S+ /, "").replace(/\[diff: .*?\];? ?/, "");
    console.log(`  ${new Date().toTimeString().slice(0, 5)} ${what}`.slice(0, 80));
  }, 60_000);
  appendFileSync(log, `\n${new Date(start).toISOString()} ${program} ${args.join(" ")}\n`);
  try {
    // Ctrl-C reaches it by itself, and it ends when it has put everything down.
    await runProgram(program, args, { timeout: 86_400, onLine });
  } catch {
    stopped.throwIfAborted();
    const from = lines.indexOf("Diagnostics:") + 1;
    const reason = lines.slice(from, from ? lines.indexOf("Resources:", from) : undefined);
    throw new UserError(
      reason
        .filter((line) => line.trim() && !/^\s*waiting for /.test(line))
        .slice(-12)
        .join("\n"),
    );
  } finally {
    clearInterval(everyMinute);
  }
  stopped.throwIfAborted();
  return since(start);
}

function since(start: number): string {
  const seconds = Math.round((Date.now() - start) / 1000);
  return seconds < 60 ? `${seconds} s` : `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
}
