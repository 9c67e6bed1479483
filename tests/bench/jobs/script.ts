/**
 * The reference: the plain talosctl, Helm and kubectl commands for each job. After it has changed a
 * node, the script waits for its Node, its etcd member and its API server. It tests nothing else.
 */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { fetchChart, resolveChart } from "../../../lib/config/apps/charts.ts";
import type { Release } from "../../../lib/config/apps/types.ts";
import type { DeclaredNode, Stack } from "../../../lib/config/load.ts";
import { isControlPlane } from "../../../lib/rollout/model/declared.ts";
import type { Lab } from "../../e2e/lab.ts";
import type { BenchCluster } from "./cluster.ts";

const on = ({ address }: DeclaredNode) => ["--nodes", address, "--endpoints", address];

export class Script {
  readonly #cluster: BenchCluster;
  readonly #lab: Lab;
  readonly #stack: Stack;
  readonly #folder: string;
  readonly #controlPlane: readonly DeclaredNode[];
  readonly #first: DeclaredNode;

  private constructor(cluster: BenchCluster, stack: Stack) {
    this.#cluster = cluster;
    this.#lab = cluster.lab;
    this.#stack = stack;
    this.#folder = join(cluster.lab.folder, "script");
    this.#controlPlane = stack.nodes.filter(isControlPlane);
    this.#first = this.#controlPlane[0] as DeclaredNode;
  }

  /** Writes the stack's patches to files, as the script's user has them. This is not timed. */
  static async prepare(cluster: BenchCluster): Promise<Script> {
    const script = new Script(cluster, await cluster.readStack());
    mkdirSync(script.#folder, { recursive: true });
    for (const node of script.#stack.nodes)
      for (const [index, { text }] of node.patches.entries())
        writeFileSync(script.#file(node, `patch-${index}`), text);
    return script;
  }

  async validate(): Promise<void> {
    for (const node of this.#stack.nodes)
      await this.#talosctl("validate", "--mode=metal", "--config", await this.#generate(node));
  }

  async bringUp(): Promise<void> {
    const { nodes, releases } = this.#stack;
    await this.#generateFile("talosconfig", join(this.#lab.folder, "talosconfig.lab"));
    await this.#talosctl("config", "endpoint", ...this.#controlPlane.map((it) => it.address));
    await Promise.all(nodes.map((node) => this.#install(node)));
    await this.#retry("talosctl", "bootstrap", ...on(this.#first));
    await this.#retry("talosctl", "kubeconfig", "--force", ...on(this.#first));
    await this.#lab.kubectl("config", "set-cluster", this.#stack.clusterName, this.#server());
    await this.#awaitApiServer(this.#first);
    for (const release of releases) {
      await this.#helmUpgrade(release, "--wait");
      if (release.cni) for (const node of nodes) await this.#awaitReady(node);
    }
    for (const node of this.#controlPlane) await this.#awaitApiServer(node);
  }

  /** Shows the running versions, and how the configs and the releases would change. */
  async preview(): Promise<void> {
    const { nodes, releases } = this.#stack;
    await this.#talosctl("version", "--nodes", nodes.map(({ address }) => address).join());
    for (const node of nodes) await this.#applyConfig(node, "--dry-run");
    for (const release of releases) await this.#helmUpgrade(release, "--dry-run=server");
  }

  /** Like `phoebe status`, it shows both the health and the differences from the files. */
  async status(): Promise<void> {
    await this.#talosctl("health", ...on(this.#first));
    await this.#talosctl("etcd", "status", ...on(this.#first));
    await this.#lab.kubectl("get", "nodes,pods", "--all-namespaces");
    await this.preview();
  }

  /** Saves the secrets, and each node's config, extensions and disks. */
  async import(): Promise<void> {
    for (const node of this.#stack.nodes) {
      const get = (...args: string[]) => this.#talosctl("get", ...args, ...on(node));
      const config = await get("machineconfig", "v1alpha1", "--output=jsonpath={.spec}");
      writeFileSync(this.#file(node, "imported"), config, { mode: 0o600 });
      await get("extensions");
      await get("disks");
    }
    const source = ["--from-controlplane-config", this.#file(this.#first, "imported")];
    await this.#talosctl("gen", "secrets", ...source, "--output-file=-");
    await this.#lab.run("helm", "list", "--all-namespaces");
  }

  async backup(): Promise<void> {
    this.#cluster.snapshot = join(this.#folder, "etcd.db");
    await this.#talosctl("etcd", "snapshot", this.#cluster.snapshot, ...on(this.#first));
  }

  async edit(hostname?: string): Promise<void> {
    for (const node of this.#stack.nodes) {
      if (hostname && hostname !== node.hostname) continue;
      await this.#applyConfig(node, "--mode=no-reboot");
      await this.#awaitNode(node);
    }
  }

  async upgradeRelease(name: string): Promise<void> {
    const release = this.#stack.releases.find((each) => each.name === name) as Release;
    await this.#helmUpgrade(release, "--wait");
  }

  /** Like phoebe, talosctl drains each node, and reboots it through the firmware. */
  async upgradeTalos(): Promise<void> {
    for (const node of this.#stack.nodes) {
      // The drain needs a control plane node as the endpoint, so this keeps those of the talosconfig.
      const flags = ["--image", node.installerImage, "--reboot-mode=powercycle"];
      await this.#talosctl("upgrade", "--nodes", node.address, ...flags);
      await this.#awaitNode(node);
    }
  }

  async upgradeKubernetes(): Promise<void> {
    const flags = ["--to", this.#stack.kubernetesVersion, "--endpoint", this.#first.address];
    await this.#talosctl("upgrade-k8s", "--nodes", this.#first.address, ...flags);
  }

  async addLastNode(): Promise<void> {
    const node = this.#stack.nodes.at(-1) as DeclaredNode;
    await this.#install(node);
    await this.#awaitNode(node);
  }

  /** Talos's procedure for disaster recovery. Like phoebe, it then reboots each worker in turn. */
  async restore(): Promise<void> {
    const wipe = ["--graceful=false", "--reboot", "--system-labels-to-wipe=EPHEMERAL"];
    await Promise.all(
      this.#controlPlane.map((node) => this.#talosctl("reset", ...wipe, ...on(node))),
    );
    const source = `--recover-from=${this.#cluster.snapshot}`;
    await this.#retry("talosctl", "bootstrap", source, ...on(this.#first));
    for (const node of this.#controlPlane) await this.#awaitNode(node);
    for (const node of this.#stack.nodes.filter((each) => !isControlPlane(each))) {
      await this.#talosctl("reboot", "--mode=powercycle", "--nodes", node.address);
      await this.#awaitNode(node);
    }
  }

  #file = ({ hostname }: DeclaredNode, name: string) =>
    join(this.#folder, `${hostname}.${name}.yaml`);

  #server = ({ address } = this.#first) => `--server=https://${address}:6443`;

  #talosctl = (...args: string[]) => this.#lab.run("talosctl", ...args);

  async #retry(program: string, ...args: string[]): Promise<void> {
    while ((await this.#lab.spawn(program, args)).exitCode !== 0) await delay(250);
  }

  async #generateFile(type: string, file: string, ...flags: string[]): Promise<void> {
    const { clusterName, endpoint, secrets, talosContract, kubernetesVersion } = this.#stack;
    const options = [
      `--with-secrets=${secrets}`,
      `--talos-version=${talosContract}`,
      `--kubernetes-version=${kubernetesVersion.slice(1)}`,
      "--with-docs=false",
      "--with-examples=false",
      `--output-types=${type}`,
      `--output=${file}`,
      "--force",
    ];
    await this.#talosctl("gen", "config", clusterName, endpoint, ...options, ...flags);
  }

  /** Generates a node's machine config, and returns its file. */
  async #generate(node: DeclaredNode): Promise<string> {
    const flag = `--config-patch-${isControlPlane(node) ? "control-plane" : "worker"}`;
    const patches = node.patches.map(
      (_, index) => `${flag}=@${this.#file(node, `patch-${index}`)}`,
    );
    await this.#generateFile(node.role, this.#file(node, "config"), ...patches);
    return this.#file(node, "config");
  }

  async #applyConfig(node: DeclaredNode, flag: string): Promise<void> {
    await this.#talosctl("apply-config", flag, "--file", await this.#generate(node), ...on(node));
  }

  async #install(node: DeclaredNode): Promise<void> {
    const schematics = `${this.#stack.imageFactoryUrl}/schematics`;
    await fetch(schematics, { method: "POST", body: node.schematic.text });
    await this.#applyConfig(node, "--insecure");
  }

  async #helmUpgrade(release: Release, flag: string): Promise<void> {
    const chart = await fetchChart(this.#cluster.project, resolveChart(this.#stack, release));
    const target = ["--install", "--namespace", release.namespace, "--create-namespace"];
    const values = ["--values", join(release.folder, "values.yaml")];
    await this.#lab.run("helm", "upgrade", release.name, chart, ...target, ...values, flag);
  }

  #awaitApiServer = (node: DeclaredNode) =>
    this.#retry("kubectl", "get", "--raw=/readyz", this.#server(node));

  #awaitReady = ({ hostname }: DeclaredNode) =>
    this.#retry("kubectl", "wait", `node/${hostname}`, "--for=condition=Ready");

  async #awaitNode(node: DeclaredNode): Promise<void> {
    await this.#awaitReady(node);
    if (!isControlPlane(node)) return;
    await this.#retry("talosctl", "etcd", "status", ...on(node));
    await this.#awaitApiServer(node);
  }
}
