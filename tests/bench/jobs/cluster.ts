/** The lab on which one side of the comparison does its jobs. */
import { cpSync, readFileSync } from "node:fs";
import { join, relative } from "node:path";
import { expect } from "vitest";
import { readStack, type Stack } from "../../../lib/config/load.ts";
import { readStackFile } from "../../../lib/config/settings.ts";
import { Lab, type LabNode, nodes, root, virtualIpPatch } from "../../e2e/lab.ts";

/** One column of the results. */
export interface Size {
  readonly nodeCount: number;
  readonly machines: "fast" | "realistic";
}

export const kubernetesVersions = { from: "v1.36.3", to: "v1.37.3" };

/** Three control plane nodes and some workers, with a virtual IP and the starter apps. */
export class BenchCluster {
  readonly lab: Lab;
  readonly project: string;
  readonly size: Size;
  readonly #network: string;
  /** The etcd snapshot that the job `backup` has taken. */
  snapshot = "";

  private constructor(lab: Lab, project: string, size: Size, network: string) {
    this.lab = lab;
    this.project = project;
    this.size = size;
    this.#network = network;
  }

  /** Starts bare machines. `network` is the first three octets of their addresses. */
  static async start(name: string, network: string, project: string, size: Size) {
    const settings = {
      endpoint: `https://${network}.8:6443`,
      kubernetesVersion: kubernetesVersions.from,
      nodes: nodesOf(network, size.nodeCount),
      // This is phoebe's default, which a lab lowers.
      ...(size.machines === "realistic" && { minReadySeconds: 30 }),
    };
    const files = virtualIpPatch(`${network}.8`);
    const lab = await Lab.start(name, settings, { project, files });
    cpSync(join(root, "apps"), join(project, lab.path("apps")), { recursive: true });
    const cluster = new BenchCluster(lab, project, size, network);
    await cluster.configure({});
    return cluster;
  }

  /** Overrides stack settings, and brings the lab up to date with them and with its files. */
  async configure(settings: Record<string, unknown>): Promise<void> {
    await this.lab.configure(settings);
    if (this.size.machines === "fast") return;
    for (const { name } of await this.lab.machines()) await this.lab.fault(name, "realistic-times");
  }

  /** Declares one more worker, and waits until its machine is in maintenance mode. */
  async declareWorker(): Promise<void> {
    const declared = nodesOf(this.#network, this.size.nodeCount + 1);
    await this.configure({ nodes: declared });
    const readStage = async () => (await this.lab.machine(declared.at(-1)?.hostname ?? "")).stage;
    await expect.poll(readStage, { timeout: 90_000 }).toBe("maintenance");
  }

  /** Edits one of the lab's files. */
  edit(file: string, change: (text: string) => string): void {
    this.lab.write(file, change(readFileSync(join(this.project, this.lab.path(file)), "utf8")));
  }

  /** Reads what the lab's files declare. */
  readStack(): Promise<Stack> {
    const file = relative(this.project, join(this.lab.folder, "Pulumi.lab.yaml"));
    return readStack(this.project, file, readStackFile(this.project, file));
  }
}

const nodesOf = (network: string, count: number): LabNode[] =>
  nodes("bench", network, { controlPlane: 3, workers: count - 3 });
