/** A lab for one test, with its own machines, files and Pulumi state. It ends with the test. */
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { execa, type Options, type ResultPromise } from "execa";
import { expect, onTestFinished } from "vitest";
import { callSimulator } from "../../lab/control.ts";

export const root = resolve(import.meta.dirname, "../..");

export interface LabNode {
  readonly hostname: string;
  readonly role: "controlplane" | "worker";
  readonly address: string;
  readonly installDisk: string;
  readonly generation?: number;
}

/** A time in which the cluster missed a node. */
interface Absence {
  readonly since: string;
  readonly until?: string;
}

/** What the lab knows of a machine. */
export interface Machine {
  readonly name: string;
  readonly address: string;
  readonly stage: string;
  readonly configured: boolean;
  readonly bootID: string;
  readonly boots: number;
  readonly upgrades: number;
  readonly absences: readonly Absence[];
  readonly talosVersion?: string;
}

export interface Up {
  /** Everything that `pulumi up` printed. */
  readonly text: string;
  /** How many resources were created, updated, imported, left as they are, … */
  readonly changes: Readonly<Record<string, number>>;
}

interface LabOptions {
  readonly stack?: string;
  readonly files?: Readonly<Record<string, string>>;
  /** By the hostnames of machines that are no plain ones: lab/machines/machine/hardware.yaml. */
  readonly hardware?: Readonly<Record<string, string>>;
  /** Another checkout of the project than this one. */
  readonly project?: string;
  /** The cluster begins with this snapshot of etcd. */
  readonly snapshot?: string;
}

export class Lab {
  readonly name: string;
  readonly folder: string;
  readonly #project: string;
  #stack: string;
  #set: Record<string, unknown>;
  #hardware: Readonly<Record<string, string>> = {};
  #environment: Record<string, string> = {};

  /** `set` is configuration that this lab has in the place of the stack file's: its own addresses, at least. */
  constructor(name: string, stack: string, set: Record<string, unknown>, project = root) {
    this.name = name;
    this.#project = project;
    this.folder = join(project, ".lab/tests", name);
    this.#stack = stack;
    this.#set = set;
  }

  /** Starts the machines, in maintenance mode, with an empty Pulumi state. */
  static async start(
    name: string,
    set: Record<string, unknown>,
    { stack = "lab", files = {}, hardware = {}, project = root, snapshot }: LabOptions = {},
  ): Promise<Lab> {
    const lab = new Lab(name, stack, set, project);
    lab.#hardware = hardware;
    onTestFinished(() => lab.stop());
    await lab.stop();
    rmSync(lab.folder, { recursive: true, force: true });
    // Only the network plugin, so that nodes become ready, and nothing else that costs time.
    lab.write("patches/global/time.yaml", "machine: { time: { servers: [time.example] } }\n");
    lab.write(
      "schematic.yaml",
      "customization: { systemExtensions: { officialExtensions: [siderolabs/qemu-guest-agent] } }\n",
    );
    for (const part of ["namespace.yaml", "cilium"]) {
      cpSync(
        join(root, "apps/kube-system", part),
        join(lab.folder, "files/apps/kube-system", part),
        { recursive: true },
      );
    }
    for (const [file, text] of Object.entries(files)) lab.write(file, text);
    // Born with an older Talos, as most clusters are; the project's own stacks show the newer way.
    const versions = { talosContract: "v1.13", talosVersion: "v1.14.1" };
    const own =
      stack === "lab"
        ? {
            clusterName: name,
            ...versions,
            patches: lab.path("patches"),
            apps: lab.path("apps"),
            schematic: lab.path("schematic.yaml"),
          }
        : {};
    lab.#set = { ...own, ...set };
    await lab.configure({}, ...(snapshot ? ["--snapshot", snapshot] : []));
    if (snapshot) return lab;
    const booting = async () =>
      (await lab.machines()).filter(({ stage }) => stage !== "maintenance");
    await expect.poll(booting, { timeout: 30_000 }).toEqual([]);
    return lab;
  }

  /** The path of a file of the test's own, as a stack file names it. */
  path(file: string): string {
    return join(".lab/tests", this.name, "files", file);
  }

  write(file: string, text: string): void {
    mkdirSync(dirname(join(this.#project, this.path(file))), { recursive: true });
    writeFileSync(join(this.#project, this.path(file)), text);
  }

  remove(file: string): void {
    rmSync(join(this.#project, this.path(file)), { recursive: true });
  }

  /** Changes the stack file. There is a machine for each node that is new; the others run on. */
  async configure(set: Record<string, unknown>, ...args: string[]): Promise<void> {
    this.#set = { ...this.#set, ...set };
    await this.command("start", ...args);
    const exports = await this.#program(["env", "--dir", this.folder]);
    this.#environment = Object.fromEntries(
      [...exports.matchAll(/^export ([A-Z_]+)='(.*)'$/gm)].map(([, key, value]) => [key, value]),
    );
  }

  /** Goes on with another stack of the project, whose nodes are machines of this lab. */
  async selectStack(stack: string): Promise<void> {
    this.#stack = stack;
    this.#set = {};
    await this.configure({});
  }

  /** `npm run lab -- <arguments>` for this lab. */
  command(...args: string[]): Promise<string> {
    const set = Object.entries(this.#set).flatMap(([key, value]) => [
      "--set",
      `${key}=${JSON.stringify(value)}`,
    ]);
    const hardware = Object.entries(this.#hardware).flatMap(([hostname, name]) => [
      "--hardware",
      `${hostname}=${name}`,
    ]);
    return this.#program([
      ...args,
      "--dir",
      this.folder,
      "--stack",
      this.#stack,
      ...set,
      ...hardware,
    ]);
  }

  async stop(): Promise<void> {
    await this.#program(["stop", "--dir", this.folder]);
  }

  async #program(args: string[]): Promise<string> {
    // A lab ends with the process that owns it.
    const env = {
      LAB_OWNER: String(process.pid),
      NODE_COMPILE_CACHE: join(root, "node_modules/.cache/node"),
    };
    const { stdout, stderr } = await execa("node", [join(root, "cli/main.ts"), "lab", ...args], {
      cwd: this.#project,
      env,
      stdin: "ignore",
    });
    return `${stderr}\n${stdout}`;
  }

  /** Begins a program in the lab's environment. It never rejects. */
  spawn(
    name: string,
    args: readonly string[],
    options: Options = {},
  ): ResultPromise<{ reject: false; all: true }> {
    const env = { ...this.#environment, ...(options.env as object) };
    return execa(name, [...args], {
      cwd: this.#project,
      ...options,
      env,
      reject: false,
      all: true,
      stdin: "ignore",
    }) as ResultPromise<{
      reject: false;
      all: true;
    }>;
  }

  /** What a program prints that has to succeed. */
  async run(name: string, ...args: string[]): Promise<string> {
    const { exitCode, stdout, all } = await this.spawn(name, args);
    if (exitCode !== 0)
      throw new Error(`${name} ${args.join(" ")} ended with ${exitCode}:\n${all}`);
    return stdout;
  }

  spawnUp(env: Record<string, string> = {}): ResultPromise<{ reject: false; all: true }> {
    return this.spawn(
      "pulumi",
      ["up", "--yes", "--skip-preview", "--non-interactive", "--color=never"],
      { env },
    );
  }

  /** `pulumi up`, which has to succeed. */
  async up(env: Record<string, string> = {}): Promise<Up> {
    const { exitCode, all: text } = await this.spawnUp(env);
    if (exitCode !== 0)
      throw new Error(
        `pulumi up ended with ${exitCode}:\n${text.slice(Math.max(0, text.indexOf("\nDiagnostics:")))}`,
      );
    return { text, changes: changesIn(text) };
  }

  /** `pulumi up`, which has to fail; what it printed. Nodes are waited for so many seconds. */
  async expectUpFails(seconds = 25): Promise<string> {
    const { exitCode, all: text } = await this.spawnUp({ NODE_TIMEOUT: String(seconds) });
    if (exitCode === 0) throw new Error(`pulumi up succeeded:\n${text}`);
    return text;
  }

  /** A further `pulumi up` finds nothing to do, and no machine notices it. */
  async expectNoChanges(): Promise<void> {
    const before = await this.machines();
    const { changes, text } = await this.up();
    expect(Object.keys(changes), text).toEqual(["unchanged"]);
    expect(await this.machines()).toEqual(before);
  }

  /** Loses Pulumi's state. The next `pulumi up` takes the cluster over, and nothing in it changes. */
  async expectAdoptedAfterStateLoss(): Promise<void> {
    const before = await this.#traces();
    rmSync(join(this.folder, "state"), { recursive: true });
    await this.command("start");
    const { text } = await this.up();
    expect(await this.#traces(), text).toEqual(before);
    await this.expectNoChanges();
  }

  /** What a reboot, another configuration, a Helm revision or a new object would change. */
  async #traces(): Promise<unknown> {
    interface Item {
      metadata: { name: string; uid: string; resourceVersion: string };
    }
    const machines = await this.machines();
    const list = async (kinds: string, ...args: string[]) =>
      (
        JSON.parse(
          await this.kubectl("get", kinds, "--all-namespaces", "--output=json", ...args),
        ) as { items: Item[] }
      ).items;
    const releases = await list("secrets", "--selector=owner=helm");
    const objects = await list(
      "namespaces,services,deployments,daemonsets,configmaps,customresourcedefinitions",
    );
    return {
      boots: machines.map(({ name, bootID }) => `${name} ${bootID}`),
      configs: await Promise.all(
        machines.map(({ address }) =>
          this.talosctl(address, "get", "machineconfig", "v1alpha1", "--output=jsonpath={.spec}"),
        ),
      ),
      releases: releases.map(
        ({ metadata }) => `${metadata.name} ${metadata.uid} ${metadata.resourceVersion}`,
      ),
      objects: objects.map(({ metadata }) => `${metadata.name} ${metadata.uid}`).sort(),
    };
  }

  kubectl(...args: string[]): Promise<string> {
    return this.run("kubectl", ...args);
  }

  async talosctl(address: string, ...args: string[]): Promise<string> {
    const node = toLoopback(address);
    return this.run("talosctl", ...args, "--nodes", node, "--endpoints", node);
  }

  /** Writes the kubeconfig and the talosconfig where the lab's environment has the tools look for them. */
  async writeCredentials(): Promise<void> {
    for (const name of ["kubeconfig", "talosconfig"]) {
      writeFileSync(
        join(this.folder, `${name}.${this.#stack}`),
        await this.run("pulumi", "stack", "output", name, "--show-secrets"),
        {
          mode: 0o600,
        },
      );
    }
  }

  /** Each Kubernetes Node: "Ready" or "NotReady", and ", cordoned" where nothing new is scheduled. */
  async nodeStatuses(): Promise<Record<string, string>> {
    interface Node {
      metadata: { name: string };
      spec: { unschedulable?: boolean };
      status: { conditions: { type: string; status: string }[] };
    }
    const { items } = JSON.parse(await this.kubectl("get", "nodes", "--output=json")) as {
      items: Node[];
    };
    return Object.fromEntries(
      items.map(({ metadata, spec, status }) => {
        const ready = status.conditions.some(
          (condition) => condition.type === "Ready" && condition.status === "True",
        );
        return [
          metadata.name,
          `${ready ? "Ready" : "NotReady"}${spec.unschedulable ? ", cordoned" : ""}`,
        ];
      }),
    );
  }

  async machines(): Promise<Machine[]> {
    return JSON.parse(await callSimulator(this.folder, "GET", "/machines")) as Machine[];
  }

  async machine(name: string): Promise<Machine> {
    const found = (await this.machines()).find((machine) => machine.name === name);
    return found ?? expect.unreachable(`the lab has no machine ${name}`);
  }

  async power(name: string, action: "off" | "on" | "wipe"): Promise<void> {
    await callSimulator(this.folder, "POST", `/machines/${name}/${action}`);
  }

  /** Has something go wrong with a machine: `npm run lab -- fault --list`. "mend" ends it. */
  async fault(name: string, kind: string): Promise<void> {
    await callSimulator(this.folder, "POST", `/machines/${name}/${kind}`);
  }

  read(name: string): string {
    return readFileSync(join(this.folder, name), "utf8");
  }
}

/** "+ 12 created", "~ 1 updated", "5 unchanged" at the end of what Pulumi prints. */
function changesIn(text: string): Record<string, number> {
  const summary = text.slice(text.lastIndexOf("\nResources:"));
  return Object.fromEntries(
    [...summary.matchAll(/^ +\S* *(\d+) (\w+)$/gm)].map(([, count, what]) => [what, Number(count)]),
  );
}

/** Where the lab has an address. */
export const toLoopback = (address: string) => address.replace(/^\d+/, "127");

/** Nodes of a test's own: `<name>-c1` at <network>.11 and so on, workers `<name>-w1` at <network>.21. */
export function nodes(name: string, network: string, controlPlane: number, workers = 0): LabNode[] {
  const make = (role: LabNode["role"], count: number) =>
    Array.from({ length: count }, (_, index) => ({
      hostname: `${name}-${role === "worker" ? "w" : "c"}${index + 1}`,
      role,
      address: `${network}.${(role === "worker" ? 21 : 11) + index}`,
      installDisk: "/dev/sda",
    }));
  return [...make("controlplane", controlPlane), ...make("worker", workers)];
}

/** A patch by which the control plane nodes keep the endpoint's address among them. */
export const virtualIpPatch = (address: string) => ({
  "patches/controller/vip.yaml": `apiVersion: v1alpha1\nkind: Layer2VIPConfig\nname: ${address}\nlink: eth0\n`,
});

/**
 * Two nodes that were away at the same time, by the lab's own record. With `healing`, in milliseconds, a node counts as
 * away for so long after its return.
 */
export function overlappingDowntimes(machines: readonly Machine[], healing = 0): string[] {
  const times = machines.flatMap(({ name, absences }) =>
    absences.map(({ since, until }) => ({
      name,
      from: Date.parse(since),
      until: until ? Date.parse(until) + healing : Number.POSITIVE_INFINITY,
    })),
  );
  return times.flatMap((one, index) =>
    times
      .slice(index + 1)
      .filter(
        (other) =>
          other.name !== one.name &&
          Math.max(one.from, other.from) < Math.min(one.until, other.until),
      )
      .map((other) => `${one.name} and ${other.name}`),
  );
}

/** Waits until a run prints something. It fails when the run ends without. */
export async function waitForOutput(run: ReturnType<Lab["spawn"]>, moment: RegExp): Promise<void> {
  let text = "";
  const said = new Promise<void>((done) => {
    run.all.on("data", (more: Buffer) => {
      text += String(more);
      if (moment.test(text)) done();
    });
  });
  const ended = run.then(({ all }) => {
    if (!moment.test(all)) throw new Error(`the run ended before it said ${moment}:\n${all}`);
  });
  await Promise.race([said, ended]);
}

/** Runs `pulumi up` until it says something, and kills the engine alone, as a crash would. */
export async function killUpAt(
  lab: Lab,
  moment: RegExp,
  env: Record<string, string> = {},
): Promise<void> {
  const run = lab.spawnUp(env);
  await waitForOutput(run, moment);
  run.kill("SIGKILL");
  await run;
  await expect
    .poll(() => scripts(lab), { timeout: 10_000, message: "scripts that outlive their run" })
    .toEqual([]);
  await lab.run("pulumi", "cancel", "--yes");
}

/** The scripts that run for a lab: their environment names its folder. */
function scripts(lab: Lab): string[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .filter((pid) => {
      try {
        return (
          readFileSync(`/proc/${pid}/cmdline`, "utf8").includes("rollout/") &&
          readFileSync(`/proc/${pid}/environ`, "utf8").includes(lab.folder)
        );
      } catch {
        return false;
      }
    });
}

/** A step of a journey: it is named where it fails, and what it took is printed. */
export async function step<T>(what: string, run: () => Promise<T>): Promise<T> {
  const start = performance.now();
  try {
    return await run();
  } catch (error) {
    if (error instanceof Error) error.message = `${what}: ${error.message}`;
    throw error;
  } finally {
    console.log(`${((performance.now() - start) / 1000).toFixed(1).padStart(6)} s  ${what}`);
  }
}
