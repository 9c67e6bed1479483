/**
 * The cluster's dependency graph. This file creates the resources, and each step takes its
 * dependencies from the plan (`lib/rollout/plan/steps.ts`). They usually form this graph:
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
 *                                                                               └─ finish
 * ```
 *
 * A worker gets its Talos version and its config in one step. In a new cluster, the nodes' steps
 * wait only for the schematics and secrets, except that workers keep to `maxUnavailableWorkers`.
 *
 * No node is Ready without a CNI, so in a new cluster `ready` waits for the CNI. If the nodes of a
 * healthy cluster change, the manifests wait for `ready` too. An app that may end a halt, or repair
 * the CNI, precedes `repair`. `ReleaseOrder` lists all variants.
 *
 * The user's provider (`cluster.provider`) waits for the same resources as the other releases. If
 * the stack has no CNI, the user's resources may install a CNI, so the provider waits only for what
 * the CNI's release would wait for.
 *
 * In a running cluster the kubeconfig waits for no step, and so neither do the stack's outputs.
 * Pulumi registers the outputs only once all of them are known. If a run ends before that, Pulumi
 * keeps the outputs, but prints them as deleted.
 *
 * With `--target`, Pulumi fails with "Duplicate resource URN" if an untargeted resource is
 * registered before one that it depended on in the last update. So a preview must have the same
 * dependencies as an update, and dropping a dependency between runs can cause that error.
 */

import { Provider } from "@pulumi/kubernetes/provider.js";
import * as pulumi from "@pulumi/pulumi";
import { kubeconfigFor, talosconfigFor } from "../lib/clients/credentials.ts";
import type { PlannedStack } from "../lib/operations/plan-stack.ts";
import { appliedRecord } from "../lib/operations/team/applied.ts";
import { finishedRecord } from "../lib/operations/team/follows.ts";
import { hasTalosCni } from "../lib/rollout/declare.ts";
import { isControlPlane, type NodeSpec } from "../lib/rollout/model/declared.ts";
import { UserError } from "../lib/util/errors.ts";
import { Bootstrap } from "./bootstrap.ts";
import { ClusterApps } from "./cluster-apps.ts";
import { ClusterSecrets } from "./cluster-secrets.ts";
import { Kubeconfig, selectIssuer } from "./kubeconfig.ts";
import { connectionSettings, KubernetesProvider } from "./kubernetes-provider.ts";
import type { Machine } from "./machines.ts";
import { pluginProviders } from "./plugin-providers.ts";
import { awaitOutput } from "./program/await-output.ts";
import { type LoadedStack, prepareCluster } from "./program/load-stack.ts";
import { throwForPulumi } from "./program/log.ts";
import { oncePerRun } from "./program/once-per-run.ts";
import { followRun } from "./program/progress.ts";
import { trackReleases } from "./program/releases.ts";
import { reportPreview } from "./program/report.ts";
import { Rollout, RolloutStep } from "./rollout-step.ts";
import { RunRecord } from "./run-record.ts";
import { Schematic } from "./schematic.ts";
import { secretsToHide } from "./step-secrets.ts";
import { TalosNode } from "./talos-node.ts";
import { Versions } from "./versions.ts";

/** The arguments of a {@link TalosCluster}. */
export interface TalosClusterArgs {
  /**
   * The result of `loadStack()`. The cluster is declared in the stack file, so that the `phoebe`
   * command reads the same declaration as `pulumi up`.
   */
  readonly stack: LoadedStack;
  /**
   * By hostname, the machines that this program creates. Each node with `address: from-program`
   * needs one. Nodes are observed and installed after their machines exist.
   */
  readonly machines?: Readonly<Record<string, Machine>>;
  /**
   * The URL of the Kubernetes API, if `phoebe:endpoint` is `from-program`. It must not be secret.
   */
  readonly endpoint?: pulumi.Input<string>;
}

/** What the cluster's outputs and the user's provider are made from. */
interface Created {
  readonly clusterId: string;
  readonly kubeconfig: pulumi.Input<string>;
  readonly talosconfig: pulumi.Input<string>;
  readonly providerKubeconfig: pulumi.Input<string>;
  readonly providerWaitsFor: Promise<pulumi.Resource[]>;
}

/**
 * A Talos cluster: its schematics, nodes and Helm releases. A stack can have only one.
 * With `dependsOn`, nodes are observed and installed after those resources exist.
 *
 * Under `pulumi.runtime.setMocks`, it has no nodes or releases, and its outputs are placeholders.
 *
 * @example
 * const stack = await loadStack();
 * const vm = new Vm("c1", {}, { protect: true });
 * const machines = { c1: { resource: vm, address: vm.ipv4Address } };
 * const cluster = new TalosCluster("cluster", { stack, machines });
 */
export class TalosCluster extends pulumi.ComponentResource {
  /**
   * The cluster's permanent ID, which is `cluster.id` in its secrets bundle. It is not secret. Pass
   * it as the `clusterIdentifier` of any Kubernetes provider that you create yourself.
   */
  readonly clusterId: pulumi.Output<string>;
  /**
   * An administrator's kubeconfig, which points to the cluster's endpoint. Secret. In a running
   * cluster it does not wait for the nodes' changes, so for Kubernetes resources in the same
   * program, use `provider` instead.
   */
  readonly kubeconfig: pulumi.Output<string>;
  /** An administrator's talosconfig. Secret. */
  readonly talosconfig: pulumi.Output<string>;

  readonly #created: Promise<Created>;
  #finish: Promise<RolloutStep> | undefined;
  #provider: Provider | undefined;

  /**
   * @param name - The resource's name in Pulumi. The cluster's own name is `phoebe:clusterName`.
   * @throws {pulumi.RunError} If the program has already created a `TalosCluster`, if the
   *   arguments do not match the stack file, or if a machine is not protected.
   */
  constructor(name: string, args: TalosClusterArgs, opts?: pulumi.ComponentResourceOptions) {
    const { stack, machines, endpoint } = args;
    assertOnlyCluster(name);
    const plan = prepareCluster(stack, { machines, endpoint });
    const providers = pluginProviders(stack.imageFactoryUrl);
    const dependsOn = Object.values(machines ?? {}).map(({ resource }) => resource);
    const options = pulumi.mergeOptions(opts, { providers, dependsOn });
    super("phoebe:index:TalosCluster", name, {}, options);

    // Wait for `dependsOn`, because planning reads the machines. This component gets its URN once
    // its dependencies exist.
    const createsMachines = Boolean(opts?.dependsOn) || dependsOn.length > 0;
    const machinesExist = createsMachines ? awaitOutput(this.urn) : Promise.resolve("");
    const created = machinesExist.then(async () => {
      const planned = await plan();
      return planned ? this.#createResources(planned, createsMachines) : placeholdersFor(args);
    });
    this.#created = created;
    this.clusterId = pulumi.output(created.then(({ clusterId }) => clusterId));
    this.kubeconfig = pulumi.secret(created.then(({ kubeconfig }) => kubeconfig));
    this.talosconfig = pulumi.secret(created.then(({ talosconfig }) => talosconfig));
  }

  /**
   * A Kubernetes provider for your own resources, with an administrator's credentials. Those
   * resources wait for the nodes' changes and the CNI. If the stack has no CNI, they may install a
   * CNI, and so do not wait for Ready nodes. To wait for the other apps too, add
   * `dependsOn: cluster`.
   *
   * A new endpoint, certificate or CA updates the provider, and replaces no resource. It connects
   * to a control plane node, and otherwise has Pulumi's default settings. It is created when this
   * property is first read.
   *
   * @example
   * new k8s.core.v1.Namespace("web", { metadata: { name: "web" } }, { provider: cluster.provider });
   */
  get provider(): Provider {
    // Create the provider only on demand, because each provider is a process that downloads the
    // API's schema in every preview. The stack's own provider is not shared with users, because it
    // takes over existing objects, and knows only the stack's charts.
    this.#provider ??= new Provider(
      "provider",
      connectionSettings({
        clusterId: this.clusterId,
        kubeconfig: pulumi.secret(this.#created.then((created) => created.providerKubeconfig)),
      }),
      {
        parent: this,
        dependsOn: this.#created.then<pulumi.Resource[], never>(
          (created) => created.providerWaitsFor,
        ),
        // Without this, the provider would inherit the cluster's protection, and a program could
        // never stop using the provider.
        protect: false,
      },
    );
    return this.#provider;
  }

  #createResources(planned: PlannedStack, createsMachines: boolean): Created {
    const { stack, declared, observed, plan } = planned;
    const { clusterName, endpoint, imageFactoryUrl, bundle } = stack;
    const { cluster, nodes } = declared;

    const byId = new Map(stack.nodes.map(({ schematic }) => [schematic.id, schematic]));
    const schematics = [...byId].map(([id, schematic]) => {
      const args = { schematic, imageFactoryUrl, secrets: secretsToHide(stack) };
      return new Schematic(id.slice(0, 12), args, { parent: this });
    });

    const secrets = new ClusterSecrets("secrets", { clusterName, nodes, bundle }, { parent: this });

    const rollout = new Rollout(planned, secrets.talosCredentials);
    const images = schematics.map(({ verified }) => verified);
    const createStep = (name: string) =>
      new RolloutStep(name, { rollout }, { parent: this, dependsOn: images });
    const createNode = ({ hostname }: NodeSpec) =>
      new TalosNode(hostname, { rollout, images }, { parent: this });

    const repair = createStep("repair");
    const preflight = createStep("preflight");
    const kubernetes = createStep("kubernetes-upgrade");
    const controlPlane = nodes.filter(isControlPlane).map(createNode);
    const workers = nodes.filter((node) => !isControlPlane(node)).map(createNode);
    const bootstrap = new Bootstrap(
      "bootstrap",
      { rollout },
      { parent: this, dependsOn: rollout.dependenciesOf("bootstrap") },
    );

    const apiAvailable = rollout.dependenciesOf("manifests");
    const isIssuerRunning =
      observed.api.state === "ready" &&
      observed.nodes.get(selectIssuer(nodes).hostname)?.state === "configured";
    const kubeconfig = new Kubeconfig(
      "kubeconfig",
      {
        clusterName,
        endpoint,
        nodes,
        readyApiServer: observed.api.state === "ready" ? observed.api.address : undefined,
        bundle,
        talosCredentials: secrets.talosCredentials,
        previewCredentials: secrets.kubernetesCredentials,
      },
      { parent: this, dependsOn: isIssuerRunning ? [] : apiAvailable },
    );

    const provider = new KubernetesProvider(
      "kubernetes",
      {
        stack,
        observed: planned.apps,
        clusterId: bundle.cluster.id,
        kubeconfig: kubeconfig.forStack,
      },
      { parent: this, dependsOn: apiAvailable },
    );

    const clusterApps = new ClusterApps(
      "apps",
      {
        stack,
        observed: planned.apps,
        flux: planned.flux,
        access: { cluster, kubeconfig: kubeconfig.forStack, secrets: secretsToHide(stack) },
        rollout,
        tracker: trackReleases(planned),
      },
      { parent: this, providers: [provider], dependsOn: apiAvailable },
    );
    const { cni, releases } = clusterApps;

    const ready = createStep("ready");
    this.#finish = clusterApps
      .listChanged()
      .then(
        (changedReleases) =>
          new RolloutStep(
            "finish",
            { rollout, changedReleases },
            { parent: this, dependsOn: clusterApps },
          ),
      );
    // This takes only the first etcd snapshot. Upgrades take their own.
    const backup = createStep("backup");
    // After `ready`, so that Pulumi keeps showing a change of versions until the nodes are done.
    new Versions("versions", declared, { parent: this, dependsOn: ready });

    const { applied, finished } = planned.records ?? {};
    if (applied) new RunRecord("applied", appliedRecord, applied, { parent: this });
    if (finished) {
      const dependsOn = this.#finish.then((finish) => [ready, clusterApps, finish]);
      new RunRecord("finished", finishedRecord, finished, { parent: this, dependsOn });
    }

    const allNodes = [...controlPlane, ...workers];
    const nodeSteps = allNodes.flatMap(({ steps }) => steps);
    const allSteps = [repair, preflight, kubernetes, ...nodeSteps, bootstrap.step, ready, backup];
    if (pulumi.runtime.isDryRun()) reportPreview(planned, allSteps, createsMachines);
    else followRun(planned, { cluster: this, nodes: allNodes, releases });

    // Talos's own Flannel has no release to wait for.
    const network = cni ?? (nodes.some(hasTalosCni) ? ready : undefined);
    return {
      clusterId: bundle.cluster.id,
      kubeconfig: kubeconfig.forUsers,
      talosconfig: secrets.talosconfig,
      providerKubeconfig: kubeconfig.forStack,
      providerWaitsFor: apiAvailable.then((resources) => [
        ...resources,
        ...(network ? [network, ...allNodes.map(({ configured }) => configured)] : []),
        ...(plan.work.releaseOrder === "after nodes" ? [ready] : []),
      ]),
    };
  }

  /** Pulumi awaits this before it lists the children for another resource's `dependsOn`. */
  protected override async initialize(): Promise<void> {
    // `super()` calls this method before the fields are set.
    await Promise.resolve();
    await this.#created;
    this.registerOutputs({ kubeconfig: this.kubeconfig, talosconfig: this.talosconfig });
    await this.#finish;
  }
}

const firstCluster = oncePerRun((cluster: { readonly name: string }) => cluster);

function assertOnlyCluster(name: string): void {
  const cluster = { name };
  const first = firstCluster(cluster);
  if (first === cluster) return;
  const error = new UserError(
    `Cannot create the TalosCluster "${name}": this stack already has "${first.name}", and its ` +
      "stack file declares one cluster. Give each cluster a stack of its own, with " +
      "phoebe init or phoebe import.",
  );
  throwForPulumi(error);
}

/** The outputs in a user's unit test. The configs have the real form, but no credentials. */
function placeholdersFor({ stack, endpoint = stack.endpoint }: TalosClusterArgs): Created {
  const { clusterName } = stack;
  const credentials = { ca: "", crt: "", key: "" };
  const kubeconfig = pulumi
    .output(endpoint)
    .apply((url) => kubeconfigFor(clusterName, url, credentials));
  return {
    clusterId: "mocked",
    kubeconfig,
    talosconfig: talosconfigFor(clusterName, [], [], credentials),
    providerKubeconfig: kubeconfig,
    providerWaitsFor: Promise.resolve([]),
  };
}
