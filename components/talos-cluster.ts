/**
 * The cluster's dependency graph.
 *
 * ```text
 * schematics, secrets
 *   └─ repair ── preflight: pull the images
 *      └─ control plane: Talos version, one node at a time
 *         └─ Kubernetes version
 *            └─ control plane: machine config, one node at a time
 *               ├─ workers, in batches of `maxUnavailableWorkers` ──┬─ ready ── backup
 *               └─ bootstrap ───────────────────────────────────────┘    │
 *                  └─ kubeconfig ── namespaces, CRDs, manifests ──────── CNI ── other releases
 * ```
 *
 * A worker gets its Talos version and its config in one step. In a new cluster, the nodes' steps
 * wait only for the schematics and secrets, except that workers keep to `maxUnavailableWorkers`.
 *
 * No node is Ready without a CNI. So unless it is known to be healthy, `ready` waits for the CNI,
 * and the other releases wait for it and for the nodes' configs. If the CNI of a running cluster is
 * missing or unhealthy, its release may be the repair, and does not even wait for `bootstrap`.
 *
 * With `--target`, Pulumi fails with "Duplicate resource URN" if an untargeted resource is
 * registered before one that it depended on in the last update. So a preview must have the same
 * dependencies as an update, and dropping one between runs has that price.
 */

import { Provider as CommandProvider } from "@pulumi/command/provider.js";
import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import type { PlannedStack } from "../lib/operations/plan-stack.ts";
import { type ClusterSettings, isControlPlane } from "../lib/rollout/model/declared.ts";
import { workerBatchesOf } from "../lib/rollout/plan/steps.ts";
import { snapshotsIn } from "../lib/rollout/snapshot-store.ts";
import { Bootstrap } from "./bootstrap.ts";
import { ClusterApps, type ClusterAppsArgs } from "./cluster-apps.ts";
import { ClusterSecrets } from "./cluster-secrets.ts";
import { Kubeconfig } from "./kubeconfig.ts";
import { KubernetesProvider } from "./kubernetes-provider.ts";
import { awaitOutput } from "./program/await-output.ts";
import type { LoadedStack } from "./program/load-stack.ts";
import { followRun } from "./program/progress.ts";
import { reportPreview } from "./program/report.ts";
import { type RolloutSteps, rolloutSteps } from "./rollout-steps.ts";
import { Schematic } from "./schematic.ts";
import { Step } from "./step.ts";
import { secretsToHide } from "./step-secrets.ts";
import { TalosNode } from "./talos-node.ts";

/** The arguments of a {@link TalosCluster}. */
export interface TalosClusterArgs {
  /**
   * The result of `loadStack()`. The cluster is declared in the stack file, so that the `phoebe`
   * command reads the same declaration as `pulumi up`.
   */
  readonly stack: LoadedStack;
}

/**
 * A Talos cluster: its schematics, nodes and Helm releases. Create only one per stack.
 * With `dependsOn`, nodes are observed and installed after those resources exist.
 *
 * @example
 * const stack = await loadStack();
 * const machines = stack.nodes.map(({ hostname }) => new Vm(hostname, {}, { protect: true }));
 * const cluster = new TalosCluster("cluster", { stack }, { dependsOn: machines });
 */
export class TalosCluster extends pulumi.ComponentResource {
  /** An administrator's kubeconfig, which points to the cluster's endpoint. Secret. */
  readonly kubeconfig: pulumi.Output<string>;
  /** An administrator's talosconfig. Secret. */
  readonly talosconfig: pulumi.Output<string>;
  /** The path of the newest etcd snapshot, relative to the project. */
  readonly etcdSnapshot: pulumi.Output<string>;

  readonly #created: Promise<unknown>;

  constructor(name: string, { stack }: TalosClusterArgs, opts?: pulumi.ComponentResourceOptions) {
    const providers = [
      new talos.Provider("phoebe", { imageFactoryUrl: stack.imageFactoryUrl }),
      new CommandProvider("phoebe"),
    ];
    super("phoebe:index:TalosCluster", name, {}, pulumi.mergeOptions(opts, { providers }));

    // The plan reads the machines. A resource gets its URN once its dependencies exist.
    const machinesExist = opts?.dependsOn ? awaitOutput(this.urn) : Promise.resolve("");
    const created = machinesExist.then(async () => this.#createResources(await stack.plan()));
    this.#created = created;
    this.kubeconfig = pulumi.secret(created.then(({ kubeconfig }) => kubeconfig));
    this.talosconfig = pulumi.secret(created.then(({ talosconfig }) => talosconfig));
    this.etcdSnapshot = pulumi.output(created.then(({ etcdSnapshot }) => etcdSnapshot));
  }

  #createResources(planned: PlannedStack) {
    const { stack, declared, observed } = planned;
    const { clusterName, endpoint, imageFactoryUrl, bundle } = stack;
    const { cluster, nodes } = declared;

    const byId = new Map(stack.nodes.map(({ schematic }) => [schematic.id, schematic]));
    const schematics = [...byId].map(([id, schematic]) => {
      const args = { schematic, imageFactoryUrl, secrets: secretsToHide(stack) };
      return new Schematic(id.slice(0, 12), args, { parent: this });
    });

    const secrets = new ClusterSecrets("secrets", { clusterName, nodes, bundle }, { parent: this });

    const step = rolloutSteps(planned, secrets.talosCredentials);
    const { controlPlane, workers, steps } = this.#createNodes(planned, step, schematics);

    const bootstrap = new Bootstrap("bootstrap", step("bootstrap"), {
      parent: this,
      dependsOn: configStepsOf(controlPlane),
    });

    const apiAvailable = planned.cniState === "missing-or-unhealthy" ? [] : [bootstrap];
    const kubeconfig = new Kubeconfig(
      "kubeconfig",
      {
        clusterName,
        endpoint,
        nodes,
        readyApiServer: observed.api.state === "ready" ? observed.api.address : undefined,
        talosCredentials: secrets.talosCredentials,
        previewCredentials: secrets.kubernetesCredentials,
      },
      { parent: this, dependsOn: apiAvailable },
    );

    const provider = new KubernetesProvider(
      "kubernetes",
      {
        stack,
        observed: planned.apps,
        clusterId: bundle.cluster.id,
        kubeconfig: kubeconfig.forStack,
      },
      { parent: this },
    );
    const createApps = (waitsFor: ClusterAppsArgs["waitsFor"]) =>
      new ClusterApps(
        "apps",
        {
          stack,
          observed: planned.apps,
          access: { cluster, kubeconfig: kubeconfig.forStack, secrets: secretsToHide(stack) },
          waitsFor,
        },
        { parent: this, providers: [provider], dependsOn: apiAvailable },
      );
    const createReady = (cni?: pulumi.Resource) =>
      new Step("ready", step("ready"), {
        parent: this,
        dependsOn: [bootstrap, ...configStepsOf(workers), ...(cni ? [cni] : [])],
      });

    let ready: Step;
    if (planned.cniState === "healthy") {
      ready = createReady();
      createApps({ cni: [ready], others: [ready] });
    } else {
      const { cni } = createApps({ cni: [], others: configStepsOf([...controlPlane, ...workers]) });
      ready = createReady(cni);
    }
    // This takes only the first etcd snapshot. Upgrades take their own.
    const backup = new Step("backup", step("backup"), { parent: this, dependsOn: ready });

    const rollout = [...steps, bootstrap.step, ready, backup];
    if (pulumi.runtime.isDryRun()) reportPreview(planned, rollout);
    else followRun(planned, { cluster: this, nodes: [...controlPlane, ...workers] });

    const mayTakeSnapshot = [backup, ...rollout.filter(({ hasWork }) => hasWork)];
    return {
      kubeconfig: kubeconfig.forUsers,
      talosconfig: secrets.talosconfig,
      etcdSnapshot: newestSnapshotAfter(mayTakeSnapshot, cluster),
    };
  }

  /**
   * Creates the steps that change nodes. The simulation takes the same order from
   * `lib/rollout/plan/steps.ts`, and a test checks that the two agree.
   */
  #createNodes(
    { declared, plan }: PlannedStack,
    step: RolloutSteps,
    schematics: readonly Schematic[],
  ) {
    const images = schematics.map(({ verified }) => verified);
    // A new cluster has no quorum or workloads to protect, so its machines install in parallel.
    const after = (previous: pulumi.Input<pulumi.Resource>) =>
      plan.isNewCluster ? images : [previous];

    const repair = new Step("repair", step("repair"), { parent: this, dependsOn: images });
    const preflight = new Step("preflight", step("preflight"), {
      parent: this,
      dependsOn: after(repair),
    });

    // Kubernetes is upgraded after the last node's Talos, and before the first node's config.
    const [lastUpgrade, setLastUpgrade] = pulumi.deferredOutput<pulumi.Resource>();
    const kubernetes = new Step("kubernetes", step("kubernetes"), {
      parent: this,
      dependsOn: after(lastUpgrade),
    });

    const controlPlane: TalosNode[] = [];
    let previous = { upgraded: preflight, configured: kubernetes };
    for (const { hostname } of declared.nodes.filter(isControlPlane)) {
      const upgrade = { ...step(`${hostname}-talos`), after: after(previous.upgraded) };
      const config = { ...step(`${hostname}-config`), after: after(previous.configured) };
      const node = new TalosNode(hostname, { upgrade, config }, { parent: this });
      controlPlane.push(node);
      previous = node;
    }
    setLastUpgrade(pulumi.output(previous.upgraded));

    const workers: TalosNode[] = [];
    let waitsFor: pulumi.Input<pulumi.Resource>[] = after(previous.configured);
    for (const batch of workerBatchesOf(declared, plan)) {
      const members = batch.map(({ hostname }) => {
        const config = { ...step(`${hostname}-config`), after: waitsFor };
        return new TalosNode(hostname, { config }, { parent: this });
      });
      workers.push(...members);
      waitsFor = configStepsOf(members);
    }

    const nodeSteps = [...controlPlane, ...workers].flatMap((node) => node.steps);
    return {
      controlPlane,
      workers,
      kubernetes,
      steps: [repair, preflight, kubernetes, ...nodeSteps],
    };
  }

  /** Pulumi awaits this before it lists the children for another resource's `dependsOn`. */
  protected override async initialize(): Promise<void> {
    // `super()` calls this method before the fields are set.
    await Promise.resolve();
    await this.#created;
    this.registerOutputs({ kubeconfig: this.kubeconfig, talosconfig: this.talosconfig });
  }
}

const configStepsOf = (nodes: readonly TalosNode[]) => nodes.map(({ configured }) => configured);

/** Returns the newest etcd snapshot's path. In a preview, it is unknown if any step will run. */
function newestSnapshotAfter(steps: readonly Step[], cluster: ClusterSettings) {
  const results = pulumi.all(steps.map(({ stdout }) => stdout));
  return pulumi
    .unsecret(results)
    .apply(() => snapshotsIn(cluster.backupDir, cluster).newest()?.path ?? "");
}
