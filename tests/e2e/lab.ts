/** A lab for one test: simulated Talos machines, with their own stack files and Pulumi state. */
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { execa, type Options, type ResultPromise } from "execa";
import { expect, inject, onTestFinished, vi } from "vitest";
import { stringify } from "yaml";
import { callSimulator, isRunning } from "../../lab/control.ts";
import type { KubernetesNode } from "../../lib/clients/kubernetes/types.ts";
import { configDocument } from "./fixtures.ts";

/** This repository's root folder. */
export const root = resolve(import.meta.dirname, "../..");

/** In `npm run test:e2e`, these make a process start faster (`bundle/build.ts`). */
const bundleVariables = inject("bundleVariables");

/** A running program. It resolves even if it fails, with stdout and stderr in `all`. */
export type Subprocess = ResultPromise<{ reject: false; all: true }>;

/** An entry of the stack's `nodes`. */
export interface LabNode {
  readonly hostname: string;
  readonly role: "controlplane" | "worker";
  readonly address: string;
  readonly installDisk: string;
  /** Raising this number permits phoebe to reinstall a wiped node. */
  readonly generation?: number;
  readonly eraseData?: readonly string[];
}

/** A period in which a node was down, as ISO timestamps. An ongoing one has no `until`. */
interface Downtime {
  readonly since: string;
  readonly until?: string;
}

/** The simulator's record of a machine. */
export interface Machine {
  readonly name: string;
  readonly address: string;
  readonly stage: string;
  readonly configured: boolean;
  readonly bootID: string;
  readonly boots: number;
  readonly upgrades: number;
  readonly outages: readonly Downtime[];
  readonly talosVersion?: string;
}

interface UpResult {
  /** Everything that `pulumi up` printed. */
  readonly text: string;
  /** Resource counts by outcome, such as `{ created: 2, unchanged: 5 }`. */
  readonly changes: Readonly<Record<string, number>>;
}

interface LabOptions {
  readonly stack?: string;
  /** The contents of test files, by path. */
  readonly files?: Readonly<Record<string, string>>;
  /** Profiles from lab/machines/machine/hardware.yaml, by hostname. */
  readonly hardware?: Readonly<Record<string, string>>;
  /** The project's folder. Defaults to this repository. */
  readonly project?: string;
  /** The path of an etcd snapshot to restore. */
  readonly snapshot?: string;
}

/** Returns the variables that the shell of a project's lab adds to this process's, or changes. */
export async function variablesOfLabShell(
  project: string,
  ...options: string[]
): Promise<Record<string, string>> {
  const { stdout } = await execa("node", [join(root, "lab/main.ts"), "shell", ...options], {
    cwd: project,
    input: "node --print 'JSON.stringify(process.env)'",
  });
  const variables = Object.entries<string>(JSON.parse(stdout));
  return Object.fromEntries(
    variables.filter(([name, value]) => name !== "PWD" && process.env[name] !== value),
  );
}

/** Drives a lab through the same commands that a user runs. */
export class Lab {
  readonly name: string;
  readonly folder: string;
  readonly #project: string;
  #stack: string;
  #overrides: Record<string, unknown>;
  #hardware: Readonly<Record<string, string>> = {};
  #environment: Record<string, string> = {};

  private constructor(
    name: string,
    stack: string,
    overrides: Record<string, unknown>,
    project = root,
  ) {
    this.name = name;
    this.#project = project;
    this.folder = join(project, ".lab/tests", name);
    this.#stack = stack;
    this.#overrides = overrides;
  }

  /**
   * Starts machines in maintenance mode, with an empty Pulumi state. They stop when the test ends.
   *
   * @param overrides - Stack settings. Tests run in parallel, so each needs a subnet of its own.
   */
  static async start(
    name: string,
    overrides: Record<string, unknown>,
    { stack = "lab", files = {}, hardware = {}, project = root, snapshot }: LabOptions = {},
  ): Promise<Lab> {
    const lab = new Lab(name, stack, overrides, project);
    lab.#hardware = hardware;
    onTestFinished(() => lab.stop());
    if (await isRunning(lab.folder)) await lab.stop();
    rmSync(lab.folder, { recursive: true, force: true });

    lab.#writeDefaultFiles();
    for (const [file, text] of Object.entries(files)) lab.write(file, text);
    if (stack === "lab") lab.#overrides = { ...lab.#defaultSettings(), ...overrides };
    await lab.configure({}, ...(snapshot ? ["--snapshot", snapshot] : []));
    if (snapshot) return lab;
    const booting = async () =>
      (await lab.machines()).filter(({ stage }) => stage !== "maintenance");
    await expect.poll(booting, { timeout: 30_000 }).toEqual([]);
    return lab;
  }

  #defaultSettings(): Record<string, unknown> {
    return {
      clusterName: this.name,
      // Generate configs for an older Talos, as most existing clusters do. homelab.test.ts covers
      // the newest config format.
      talosContract: "v1.13",
      talosVersion: "v1.14.1",
      patches: this.path("patches"),
      apps: this.path("apps"),
      schematic: this.path("schematic.yaml"),
    };
  }

  #writeDefaultFiles(): void {
    const ntp = { servers: ["time.example"] };
    this.write(
      "patches/global/time.yaml",
      this.#overrides.talosContract === "v1.14"
        ? configDocument("TimeSyncConfig", { ntp })
        : stringify({ machine: { time: ntp } }),
    );
    const systemExtensions = { officialExtensions: ["siderolabs/qemu-guest-agent"] };
    this.write("schematic.yaml", stringify({ customization: { systemExtensions } }));

    // Nodes need a CNI to become Ready. Other apps would only cost time.
    for (const path of ["apps/kube-system/namespace.yaml", "apps/kube-system/cilium"])
      cpSync(join(root, path), join(this.folder, "files", path), { recursive: true });
  }

  /** Returns the path of a test file, relative to the project. */
  path(file: string): string {
    return join(".lab/tests", this.name, "files", file);
  }

  /** Writes a test file, such as `patches/global/labels.yaml`. */
  write(file: string, text: string): void {
    mkdirSync(dirname(join(this.#project, this.path(file))), { recursive: true });
    writeFileSync(join(this.#project, this.path(file)), text);
  }

  /** Deletes a test file or folder. */
  remove(file: string): void {
    rmSync(join(this.#project, this.path(file)), { recursive: true });
  }

  /** Overrides stack settings, and starts a machine for each new node. */
  async configure(overrides: Record<string, unknown>, ...args: string[]): Promise<void> {
    this.#overrides = { ...this.#overrides, ...overrides };
    await this.command("start", ...args);
    if (this.#environment.PULUMI_OPTION_STACK === this.#stack) return;

    this.#environment = await variablesOfLabShell(this.#project, "--dir", this.folder);
  }

  /** Switches to another stack of the project that uses the same machines. */
  async selectStack(stack: string): Promise<void> {
    this.#stack = stack;
    this.#overrides = {};
    await this.configure({});
  }

  /** Runs `npm run lab -- <args>` for this lab, and returns its output. */
  command(...args: string[]): Promise<string> {
    return this.#runLabCli([...args, ...this.#options()]);
  }

  /** Runs `npm run lab` as a user does, without the tests' bundles, and returns its output. */
  upFromSources(): Promise<string> {
    return this.#runLabCli(this.#options(), {});
  }

  #options(): string[] {
    const overrides = Object.entries(this.#overrides).flatMap(([key, value]) => [
      "--set",
      `${key}=${JSON.stringify(value)}`,
    ]);
    const hardware = Object.entries(this.#hardware).flatMap(([hostname, name]) => [
      "--hardware",
      `${hostname}=${name}`,
    ]);
    return ["--dir", this.folder, "--stack", this.#stack, ...overrides, ...hardware];
  }

  async stop(): Promise<void> {
    await this.#runLabCli(["stop", "--dir", this.folder]);
  }

  async #runLabCli(args: string[], variables = bundleVariables): Promise<string> {
    // The simulator exits when the process with the PID in LAB_OWNER does, so that a killed test
    // leaves nothing running.
    const env = {
      ...variables,
      LAB_OWNER: String(process.pid),
      NODE_COMPILE_CACHE: join(root, "node_modules/.cache/node"),
    };
    const { stdout, stderr } = await execa("node", [join(root, "lab/main.ts"), ...args], {
      cwd: this.#project,
      env,
      stdin: "ignore",
    });
    return `${stderr}\n${stdout}`;
  }

  /** Starts a program in the lab's environment. */
  spawn(name: string, args: readonly string[], options: Options = {}): Subprocess {
    const env = { ...this.#environment, ...bundleVariables, ...(options.env as object) };
    return execa(name, [...args], {
      cwd: this.#project,
      stdin: "ignore",
      ...options,
      env,
      reject: false,
      all: true,
    }) as Subprocess;
  }

  /** Runs a program that must succeed, and returns its standard output. */
  async run(name: string, ...args: string[]): Promise<string> {
    const { exitCode, stdout, all } = await this.spawn(name, args);
    if (exitCode !== 0)
      throw new Error(`${name} ${args.join(" ")} exited with code ${exitCode}:\n${all}`);
    return stdout;
  }

  /** Starts `pulumi up`. */
  spawnUp(env: Record<string, string> = {}): Subprocess {
    return this.spawn(
      "pulumi",
      ["up", "--yes", "--skip-preview", "--non-interactive", "--color=never"],
      { env },
    );
  }

  /** Runs `pulumi up`, which must succeed, and must leave nothing for the next preview to show. */
  async up(env: Record<string, string> = {}): Promise<UpResult> {
    const result = await this.upWithoutCheck(env);
    // phoebe's own variables apply to one run. The others may be needed to reach the nodes.
    const lasting = Object.entries(env).filter(([name]) => !name.startsWith("PHOEBE_"));
    await this.expectEmptyPreview(Object.fromEntries(lasting));
    return result;
  }

  /** Checks that a preview shows no change. It retries, because health checks flap under load. */
  async expectEmptyPreview(env: Record<string, string> = {}): Promise<void> {
    const args = ["preview", "--non-interactive", "--color=never"];
    const changesIn = (text: string) =>
      [...text.matchAll(/^ [-+~=<>]+ +(\S+:\S+ .*)$/gm)]
        .map(([, row = ""]) => row)
        .filter((row) => !this.#isApiServerSwitch(row));
    let text = "";
    for (let attempt = 0; attempt < 3; attempt++) {
      const { exitCode, all } = await this.spawn("pulumi", args, { env });
      expect(exitCode, all).toBe(0);
      expect(all).toMatch(/^ +(\d+ changes?\. )?\d+ unchanged$/m);
      text = all;
      if (changesIn(text).length === 0) return;
    }
    expect(changesIn(text), `the preview is not empty:\n${text}`).toEqual([]);
  }

  /** The Kubernetes provider goes back to the first API server once a run has repaired that. */
  #isApiServerSwitch(row: string): boolean {
    const declared = this.read(`Pulumi.${this.#stack}.yaml`).match(/role: controlplane/g) ?? [];
    return declared.length > 1 && /^pulumi:providers:kubernetes \S+ update/.test(row);
  }

  /** Runs `pulumi up`, which must succeed. Use it where a later `up` of the test checks the preview. */
  async upWithoutCheck(env: Record<string, string> = {}): Promise<UpResult> {
    const { exitCode, all: text } = await this.spawnUp(env);
    const diagnostics = text.slice(Math.max(0, text.indexOf("\nDiagnostics:")));
    if (exitCode !== 0) throw new Error(`pulumi up exited with code ${exitCode}:\n${diagnostics}`);
    return { text, changes: parseChangeCounts(text) };
  }

  /** Runs `pulumi up`, which must fail, and returns its output. */
  async expectUpFails(nodeTimeoutSeconds = 25, env: Record<string, string> = {}): Promise<string> {
    const { nodeTimeout = 600 } = this.#overrides;
    await this.configure({ nodeTimeout: nodeTimeoutSeconds });
    const { exitCode, all: text } = await this.spawnUp(env);
    await this.configure({ nodeTimeout });
    if (exitCode === 0) throw new Error(`pulumi up succeeded:\n${text}`);
    return text;
  }

  /** Checks that `pulumi up` changes no resource and no machine. */
  async expectNoChanges(): Promise<void> {
    const before = await this.machines();
    const { changes, text } = await this.upWithoutCheck();
    expect(Object.keys(changes), text).toEqual(["unchanged"]);
    expect(await this.machines()).toEqual(before);
  }

  /**
   * Waits until `phoebe status` finds the cluster healthy and as declared, and returns its output.
   * A single reading proves little, because Talos's and Kubernetes' health checks flap under load.
   */
  expectHealthy(...flags: string[]): Promise<string> {
    const read = () => this.run("phoebe", "status", ...flags);
    return vi.waitFor(read, { timeout: 60_000, interval: 1000 });
  }

  /** Replaces Pulumi's state with an empty one. */
  async deleteState(): Promise<void> {
    rmSync(join(this.folder, "state"), { recursive: true });
    await this.command("start");
  }

  /** Returns the output of `pulumi preview`, which must succeed. */
  preview(): Promise<string> {
    return this.run("pulumi", "preview", "--non-interactive", "--color=never");
  }

  /** Creates or updates Kubernetes objects. */
  async apply(...objects: object[]): Promise<void> {
    this.write("objects.yaml", objects.map((object) => stringify(object)).join("---\n"));
    await this.kubectl("apply", "--filename", this.path("objects.yaml"));
  }

  /** Creates or updates CustomResourceDefinitions, and waits until their kinds can be used. */
  async applyCrds(...definitions: { metadata: { name: string } }[]): Promise<void> {
    await this.apply(...definitions);
    const names = definitions.map(({ metadata }) => `crd/${metadata.name}`);
    // kubectl fails instead of waiting while a new CRD's conditions are still null.
    const wait = () => this.kubectl("wait", "--for=condition=Established", ...names);
    await vi.waitFor(wait, { timeout: 60_000, interval: 500 });
  }

  /** Returns the name of the ConfigMap that is phoebe's record of a node. */
  async recordNameOf(hostname: string): Promise<string> {
    const uid = await this.kubectl("get", `node/${hostname}`, "--output=jsonpath={.metadata.uid}");
    return `phoebe-node-${uid}`;
  }

  /** Returns the values of phoebe's record of a node. */
  async recordOf(hostname: string): Promise<Record<string, string>> {
    const name = await this.recordNameOf(hostname);
    return JSON.parse(await this.kubectl("get", "-nkube-system", `configmap/${name}`, "-ojson"))
      .data;
  }

  /** Returns a node's active machine config as YAML. */
  machineConfig(address: string): Promise<string> {
    return this.talosctl(address, "get", "machineconfig", "v1alpha1", "--output=jsonpath={.spec}");
  }

  /** Runs kubectl. Call {@link writeCredentials} first. */
  kubectl(...args: string[]): Promise<string> {
    return this.run("kubectl", ...args);
  }

  /** Runs talosctl against the node with this declared address. */
  async talosctl(address: string, ...args: string[]): Promise<string> {
    const node = toLoopback(address);
    return this.run("talosctl", ...args, "--nodes", node, "--endpoints", node);
  }

  /** Saves the stack's kubeconfig and talosconfig where kubectl and talosctl find them. */
  async writeCredentials(): Promise<void> {
    const outputs = JSON.parse(
      await this.run("pulumi", "stack", "output", "--json", "--show-secrets"),
    );
    for (const name of ["kubeconfig", "talosconfig"])
      writeFileSync(join(this.folder, `${name}.${this.#stack}`), outputs[name], { mode: 0o600 });
  }

  /** Returns "Ready" or "NotReady" by node name, followed by ", cordoned" if that applies. */
  async nodeStatuses(): Promise<Record<string, string>> {
    const { items } = JSON.parse(await this.kubectl("get", "nodes", "--output=json")) as {
      items: KubernetesNode[];
    };
    return Object.fromEntries(
      items.map(({ metadata, spec, status }) => {
        const ready = status.conditions?.some(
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

  /** Switches a machine, or wipes it and waits until it has booted again. */
  async power(name: string, action: "off" | "on" | "wipe"): Promise<void> {
    await callSimulator(this.folder, "POST", `/machines/${name}/${action}`);
    if (action !== "wipe") return;
    const stage = async () => (await this.machine(name)).stage;
    await expect.poll(stage, { timeout: 60_000 }).toBe("maintenance");
  }

  /** Injects or clears a fault. `npm run lab -- fault --list` shows the kinds. */
  async fault(name: string, kind: string): Promise<void> {
    await callSimulator(this.folder, "POST", `/machines/${name}/${kind}`);
  }

  /** Reads a file in the lab's folder, such as `kubeconfig.lab`. */
  read(name: string): string {
    return readFileSync(join(this.folder, name), "utf8");
  }
}

/** Parses the lines that end Pulumi's output, such as "+ 12 created" and "5 unchanged". */
function parseChangeCounts(text: string): Record<string, number> {
  const summary = text.slice(text.lastIndexOf("\nResources:"));
  return Object.fromEntries(
    [...summary.matchAll(/^ +[^\s\d]* *(\d+) (\w+)$/gm)].map(([, count, change]) => [
      change,
      Number(count),
    ]),
  );
}

/** Returns the address at which the lab runs a declared IPv4 address. */
export const toLoopback = (address: string) => address.replace(/^\d+/, "127");

/**
 * Returns entries for the stack's `nodes`. Control plane nodes are named `<name>-c1` and so on,
 * with addresses from `<network>.11`. Workers start at `<name>-w1` and `<network>.21`.
 */
export function nodes(name: string, network: string, { controlPlane = 1, workers = 0 }): LabNode[] {
  const nodesWithRole = (role: LabNode["role"], count: number) =>
    Array.from({ length: count }, (_, index) => ({
      hostname: `${name}-${role === "worker" ? "w" : "c"}${index + 1}`,
      role,
      address: `${network}.${(role === "worker" ? 21 : 11) + index}`,
      installDisk: "/dev/sda",
    }));
  return [...nodesWithRole("controlplane", controlPlane), ...nodesWithRole("worker", workers)];
}

/** Returns the patch file that gives the control plane a virtual IP. */
export const virtualIpPatch = (address: string) => ({
  "patches/controller/vip.yaml": configDocument("Layer2VIPConfig", { name: address, link: "eth0" }),
});

/** Runs part of a test, logs its duration and prefixes any error with its title. */
export async function step<T>(title: string, run: () => Promise<T>): Promise<T> {
  const start = performance.now();
  try {
    return await run();
  } catch (error) {
    if (error instanceof Error) error.message = `${title}: ${error.message}`;
    throw error;
  } finally {
    console.log(`${((performance.now() - start) / 1000).toFixed(1).padStart(6)} s  ${title}`);
  }
}
