import * as pulumi from "@pulumi/pulumi";
import { talosconfigFor } from "../clients/credentials.ts";
import { kubernetesCredentials } from "../config/certificates.ts";
import { readOverrides } from "../rollout/connect.ts";
import { isControlPlane, type NodeRef, sortByHostname } from "../rollout/declared.ts";
import type { PlannedStack } from "../rollout/plan-stack.ts";
import { addAppFindings } from "../rollout/plan-types.ts";
import { planWithRecord, type RecordedStep } from "../rollout/recorded.ts";
import { snapshotsIn } from "../rollout/snapshot-store.ts";
import { Bootstrap } from "./bootstrap.ts";
import { ClusterApps } from "./cluster-apps.ts";
import { ClusterSecrets } from "./cluster-secrets.ts";
import { Kubeconfig } from "./kubeconfig.ts";
import { reportPlan } from "./report.ts";
import { Schematic } from "./schematic.ts";
import { StepGraph } from "./step-graph.ts";
import { TalosNode } from "./talos-node.ts";

/** The children of a `TalosCluster`, which are created once the plan is known. */
export class ClusterGraph {
  readonly kubeconfig: pulumi.Output<string>;
  readonly talosconfig: pulumi.Output<string>;
  readonly etcdSnapshot: pulumi.Output<string>;

  readonly #parent: pulumi.Resource;
  readonly #args: PlannedStack;
  readonly #secrets: ClusterSecrets;

  constructor(name: string, args: PlannedStack, parent: pulumi.Resource) {
    const { bundle, backupDir, clusterName } = args.stack;
    this.#parent = parent;
    this.#args = args;
    this.#secrets = new ClusterSecrets("secrets", { bundle }, { parent: this.#parent });

    const steps = new StepGraph(name, {
      ...args,
      credentials: this.#secrets.forStack,
      prerequisites: this.#createSchematics().map(({ verified }) => verified),
    });
    this.kubeconfig = this.#createCluster(steps).forUsers;
    this.talosconfig = this.#createTalosconfig();
    this.etcdSnapshot = steps.finished.apply(
      () => snapshotsIn(backupDir, clusterName).newest()?.path ?? "",
    );
    if (pulumi.runtime.isDryRun()) steps.onRecorded((recorded) => this.#reportPreview(recorded));
  }

  #createSchematics(): Schematic[] {
    const { imageFactoryUrl } = this.#args.stack;
    const distinct = new Map(
      this.#args.stack.nodes.map(({ schematic }) => [schematic.id, schematic]),
    );
    const opts = { parent: this.#parent };
    return [...distinct].map(
      ([id, schematic]) => new Schematic(id.slice(0, 12), { schematic, imageFactoryUrl }, opts),
    );
  }

  #createCluster(steps: StepGraph): Kubeconfig {
    const { stack, apps } = this.#args;
    const opts = { parent: this.#parent };
    // The cluster-wide steps: repair unhealthy nodes, and upgrade Kubernetes.
    steps.create("repair", opts);
    steps.create("kubernetes", opts);
    const nodes = new Map(
      stack.nodes.map((node) => [
        node.hostname,
        new TalosNode(node.hostname, { node, steps }, opts),
      ]),
    );
    const nodeSteps = [...nodes.values()].map(({ configured }) => configured);
    if (!pulumi.runtime.isDryRun()) void this.#showProgress(nodes);
    const bootstrap = new Bootstrap("bootstrap", { steps }, opts).step;

    const kubeconfig = this.#createKubeconfig(bootstrap);
    const { cni } = new ClusterApps(
      "apps",
      {
        stack,
        clusterId: stack.bundle.cluster.id,
        kubeconfig: kubeconfig.forStack,
        observed: apps,
        nodeSteps,
      },
      { ...opts, dependsOn: bootstrap },
    );

    steps.create("ready", { ...opts, dependsOn: cni ? [cni] : [] });
    // This step runs once, for the first etcd snapshot. Upgrades take their own snapshots.
    steps.create("backup", { ...opts, ignoreChanges: ["stdin"] });
    return kubeconfig;
  }

  /** Starts the progress display. Its module is imported on demand: a preview does not use it. */
  async #showProgress(nodes: ReadonlyMap<string, TalosNode>): Promise<void> {
    const { followRun } = await import("./progress.ts");
    followRun(this.#args.declared, this.#args, { cluster: this.#parent, nodes });
  }

  #createKubeconfig(bootstrap: pulumi.Resource): Kubeconfig {
    const { stack, declared, observed } = this.#args;
    // Sort by hostname, as the etcd bootstrap does, so that every run picks the same node.
    const controlPlane = sortByHostname(stack.nodes.filter(isControlPlane));
    const { address: node } = (controlPlane.find(({ paused }) => !paused) ??
      controlPlane[0]) as NodeRef;
    const apiServer = observed.api.state === "ready" ? observed.api.address : node;
    const isLivePreview = pulumi.runtime.isDryRun() && observed.api.state === "ready";
    return new Kubeconfig(
      "kubeconfig",
      {
        clusterName: declared.cluster.name,
        endpoint: stack.endpoint,
        credentials: this.#secrets.forStack,
        node,
        apiServer,
        previewCredentials: isLivePreview ? () => kubernetesCredentials(stack.bundle) : undefined,
      },
      { parent: this.#parent, dependsOn: bootstrap },
    );
  }

  #createTalosconfig(): pulumi.Output<string> {
    const { clusterName, nodes } = this.#args.stack;
    const addressesOf = (subset: readonly NodeRef[]) => subset.map(({ address }) => address);
    return this.#secrets.forUsers.apply((credentials) =>
      talosconfigFor(
        clusterName,
        addressesOf(nodes.filter(isControlPlane)),
        addressesOf(nodes),
        credentials,
      ),
    );
  }

  /** Plans again with each step's previous input and result from Pulumi's state, and prints it. */
  #reportPreview(recorded: readonly RecordedStep[]): void {
    const { declared, apps } = this.#args;
    reportPlan(
      addAppFindings(
        planWithRecord(declared, this.#args, recorded, readOverrides(process.env)),
        apps,
      ),
    );
  }
}
