import { setImmediate } from "node:timers/promises";
import * as pulumi from "@pulumi/pulumi";
import { talosconfigFor } from "../lib/clients/credentials.ts";
import { kubernetesCredentials } from "../lib/config/secrets/certificates.ts";
import type { PlannedStack } from "../lib/operations/plan-stack.ts";
import { readOverrides } from "../lib/rollout/connect.ts";
import { isControlPlane, type NodeRef, sortByHostname } from "../lib/rollout/model/declared.ts";
import { addAppFindings } from "../lib/rollout/model/plan.ts";
import { planWithRecord, type RecordedStep } from "../lib/rollout/plan/recorded.ts";
import { snapshotsIn } from "../lib/rollout/snapshot-store.ts";
import { Bootstrap } from "./bootstrap.ts";
import { ClusterApps } from "./cluster-apps.ts";
import { ClusterSecrets } from "./cluster-secrets.ts";
import { Kubeconfig } from "./kubeconfig.ts";
import { KubernetesProvider } from "./kubernetes-provider.ts";
import { reportPlan } from "./program/report.ts";
import { Schematic } from "./schematic.ts";
import { StepGraph } from "./steps/step-graph.ts";
import { TalosNode } from "./talos-node.ts";

/** The outputs of a `TalosCluster`. */
export interface ClusterOutputs {
  readonly kubeconfig: pulumi.Output<string>;
  readonly talosconfig: pulumi.Output<string>;
  readonly etcdSnapshot: pulumi.Output<string>;
}

/** What the apps need to reach the Kubernetes API. */
interface ApiAccess {
  readonly kubeconfig: Kubeconfig;
  readonly provider: KubernetesProvider;
}

/**
 * The children of a `TalosCluster`, which are created once the plan is known.
 *
 * Pulumi sends a resource to its engine only when the event loop runs. So this class pauses between
 * resources, and the engine works on the first ones while the program constructs the rest.
 */
export class ClusterGraph {
  readonly #parent: pulumi.Resource;
  readonly #args: PlannedStack;
  readonly #secrets: ClusterSecrets;
  readonly #steps: StepGraph;

  constructor(name: string, args: PlannedStack, parent: pulumi.Resource) {
    this.#parent = parent;
    this.#args = args;
    this.#secrets = new ClusterSecrets("secrets", { bundle: args.stack.bundle }, { parent });
    this.#steps = new StepGraph(name, {
      ...args,
      credentials: this.#secrets.forStack,
      secrets: args.stack.secretValues,
      privateKeys: Object.values(args.stack.bundle.certs).map(({ key }) => key),
      prerequisites: this.#createSchematics().map(({ verified }) => verified),
    });
  }

  /** Creates the nodes and the apps. Call it once. */
  async create(): Promise<ClusterOutputs> {
    const { backupDir, clusterName } = this.#args.stack;
    const steps = this.#steps;
    const opts = { parent: this.#parent };

    const earlyAccess = await this.#connectIfUnchanged();
    const nodeSteps = await this.#createNodes();
    const bootstrap = new Bootstrap("bootstrap", { steps }, opts).step;
    const access = earlyAccess ?? this.#connect([bootstrap]);
    await setImmediate();

    const { cni } = this.#createApps(access, bootstrap, nodeSteps);
    steps.create("ready", { ...opts, dependsOn: cni ? [cni] : [] });
    // This step runs once, for the first etcd snapshot. Upgrades take their own snapshots.
    steps.create("backup", { ...opts, ignoreChanges: ["stdin"] });
    if (pulumi.runtime.isDryRun()) steps.onRecorded((recorded) => this.#reportPreview(recorded));

    return {
      kubeconfig: access.kubeconfig.forUsers,
      talosconfig: this.#createTalosconfig(),
      etcdSnapshot: steps.snapshotsTaken.apply(
        () => snapshotsIn(backupDir, clusterName).newest()?.path ?? "",
      ),
    };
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

  /**
   * Connects to the Kubernetes API at once if this run leaves the control plane unchanged. The
   * provider's plugin, which is slow to start, then starts while the nodes are being constructed.
   */
  async #connectIfUnchanged(): Promise<ApiAccess | undefined> {
    if (this.#args.observed.api.state !== "ready" || this.#steps.hasWorkUpTo("bootstrap"))
      return undefined;
    const access = this.#connect([]);
    await access.kubeconfig.registered;
    // Await a call to the engine, so that the provider's registration is sent first.
    await pulumi.log.debug("Starting the Kubernetes provider");
    return access;
  }

  #connect(dependsOn: pulumi.Resource[]): ApiAccess {
    const { stack, apps: observed } = this.#args;
    const kubeconfig = this.#createKubeconfig(dependsOn);
    const provider = new KubernetesProvider(
      "kubernetes",
      { stack, observed, clusterId: stack.bundle.cluster.id, kubeconfig: kubeconfig.forStack },
      { parent: this.#parent },
    );
    return { kubeconfig, provider };
  }

  /** Creates the steps that change nodes. Returns each node's last step. */
  async #createNodes(): Promise<pulumi.Resource[]> {
    const steps = this.#steps;
    const opts = { parent: this.#parent };
    const nodes = new Map<string, TalosNode>();
    // The run's log has to exist before the first step starts.
    if (!pulumi.runtime.isDryRun()) await this.#showProgress(nodes);

    // The cluster-wide steps: repair unhealthy nodes, and upgrade Kubernetes.
    steps.create("repair", opts);
    steps.create("kubernetes", opts);
    for (const node of this.#args.stack.nodes) {
      await setImmediate();
      nodes.set(node.hostname, new TalosNode(node.hostname, { node, steps }, opts));
    }
    return [...nodes.values()].map(({ configured }) => configured);
  }

  #createApps(access: ApiAccess, bootstrap: pulumi.Resource, nodeSteps: pulumi.Resource[]) {
    const { stack, apps: observed } = this.#args;
    return new ClusterApps(
      "apps",
      { stack, observed, kubeconfig: access.kubeconfig.forStack, bootstrap, nodeSteps },
      { parent: this.#parent, provider: access.provider },
    );
  }

  /** Starts the progress display. Its module is imported on demand: a preview does not use it. */
  async #showProgress(nodes: ReadonlyMap<string, TalosNode>): Promise<void> {
    const { followRun } = await import("./program/progress.ts");
    followRun(this.#args.declared, this.#args, { cluster: this.#parent, nodes });
  }

  #createKubeconfig(dependsOn: pulumi.Resource[]): Kubeconfig {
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
      { parent: this.#parent, dependsOn },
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
