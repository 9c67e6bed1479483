import { Provider as KubernetesProvider } from "@pulumi/kubernetes/provider.js";
import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import { keyOf } from "../config/apps.ts";
import { talosconfigFor } from "../clients/credentials.ts";
import type { DeclaredNode, OpenedStack } from "../config/load.ts";
import { newestSnapshot } from "../operations/etcd.ts";
import {
  controlPlaneOf,
  snapshotInput,
  upgradeKubernetesInput,
  waitForNodesInput,
} from "../operations/inputs.ts";
import { planOf, refusalsOf } from "../operations/plan.ts";
import type { ScriptInput } from "../operations/run.ts";
import { compareWithNodes, helmRepositories, type Running } from "../operations/takeover.ts";
import { Bootstrap } from "./bootstrap.ts";
import { ClusterSecrets } from "./cluster-secrets.ts";
import { HelmRelease } from "./helm-release.ts";
import { Kubeconfig } from "./kubeconfig.ts";
import { KubernetesObjects } from "./kubernetes-objects.ts";
import { Schematic } from "./schematic.ts";
import { Script } from "./script.ts";
import { TalosNode } from "./talos-node.ts";

/**
 * A cluster from its schematics to its last release, as one graph. What changes a running cluster comes
 * before what declares its configuration.
 */
export class TalosCluster extends pulumi.ComponentResource {
  readonly kubeconfig: pulumi.Output<string>;
  readonly talosconfig: pulumi.Output<string>;
  /** Where the newest snapshot of etcd is. */
  readonly etcdSnapshot: pulumi.Output<string>;

  constructor(
    name: string,
    stack: OpenedStack,
    running: Running,
    options?: pulumi.ComponentResourceOptions,
  ) {
    super("phoebe:TalosCluster", name, {}, options);
    const provider = new talos.Provider(
      "talos",
      { imageFactoryUrl: stack.imageFactoryUrl },
      { parent: this },
    );
    const secrets = new ClusterSecrets("secrets", stack.bundle, { parent: this });
    const credentials = secrets.stack.apply(JSON.stringify);
    const scripts: Script[] = [];
    const add = (script: Script) => {
      scripts.push(script);
      return script;
    };
    const script = (
      scriptName: string,
      args: { verb: string; input: ScriptInput; isDone?: boolean },
      dependsOn: pulumi.Resource[],
      more = {},
    ) =>
      add(new Script(scriptName, { credentials, ...args }, { parent: this, dependsOn, ...more }));

    const schematics = [
      ...new Map(stack.nodes.map(({ schematic }) => [schematic.id, schematic])).values(),
    ];
    const images = schematics.map(
      (schematic) => new Schematic(schematic, { parent: this, provider }),
    );
    const nodes = new Map(
      stack.nodes.map((node) => {
        const unfinished = running.unfinished.get(node.hostname);
        return [node, new TalosNode(stack, node, { credentials, unfinished }, { parent: this })];
      }),
    );
    const of = (node: DeclaredNode) => nodes.get(node) as TalosNode;

    // Control plane nodes strictly one after the other, unless all machines are new.
    const controlPlane = controlPlaneOf(stack);
    const { isNew = false } = running;
    let last: pulumi.Resource[] = images;
    const after = (made: pulumi.Resource) => {
      if (!isNew) last = [made];
      return made;
    };
    for (const node of controlPlane) after(add(of(node).upgrade(last, isNew)));
    after(
      script(
        "kubernetes",
        { verb: "upgrade-kubernetes", input: upgradeKubernetesInput(stack), isDone: isNew },
        last,
      ),
    );
    const configured: pulumi.Resource[] = [];
    // One that lost its disk has a higher generation, and etcd can spare no other until it is back.
    for (const node of controlPlane.toSorted((one, other) => other.generation - one.generation)) {
      configured.push(after(add(of(node).configure(last))));
    }
    const bootstrap = add(
      new Bootstrap("bootstrap", stack, credentials, { parent: this, dependsOn: [...configured] })
        .script,
    );

    // Then workers, in chains side by side.
    const chains = Array.from({ length: stack.workerLanes }, () => last);
    for (const [index, node] of stack.nodes.filter(({ role }) => role === "worker").entries()) {
      const chain = index % stack.workerLanes;
      const worker = add(of(node).configure(chains[chain] as pulumi.Resource[]));
      chains[chain] = [worker];
      configured.push(worker);
    }

    const { clusterName, endpoint } = stack;
    const [first] = controlPlane as [DeclaredNode];
    const access = {
      clusterName,
      endpoint,
      secrets,
      node: first.address,
      apiServer: running.address,
    };
    const kubeconfig = new Kubeconfig("kubeconfig", access, {
      parent: this,
      provider,
      dependsOn: bootstrap,
    });
    const kubernetes = new KubernetesProvider(
      "kubernetes",
      {
        kubeconfig: kubeconfig.stack,
        // Without it another kubeconfig would replace everything in the cluster.
        clusterIdentifier: stack.bundle.cluster.id,
        upsertExistingObjects: true,
        enableSecretMutable: true,
        enableConfigMapMutable: true,
        helmReleaseSettings: helmRepositories(clusterName),
      },
      { parent: this, dependsOn: bootstrap },
    );

    const inside = { parent: this, provider: kubernetes };
    const namespaces = stack.namespaces.map(({ name: namespace, labels, annotations }) => ({
      apiVersion: "v1",
      kind: "Namespace",
      metadata: { name: namespace, labels, annotations },
    }));
    const before: pulumi.Resource[] = [
      new KubernetesObjects("namespaces", { objects: namespaces }, inside),
    ];
    const early = stack.manifests
      .filter(({ release }) => !release)
      .flatMap(({ objects }) => objects);
    if (early.length > 0)
      before.push(
        new KubernetesObjects(
          "manifests",
          { objects: early },
          { ...inside, dependsOn: [...before] },
        ),
      );

    // What runs already is taken over, and never made again because nobody answered when this run began.
    const { askAgain } = running;
    const assertNew = async ({ name: resource }: pulumi.ResourceHookArgs) => {
      const now = await askAgain?.();
      if (now?.askAgain)
        throw new Error(
          `No API server says whether ${resource} runs already. Run pulumi up again.`,
        );
      if (now?.releases.has(resource) || now?.objects.has(resource))
        throw new Error(
          `${resource} runs already, and no API server said so when this run began. Run pulumi up again: it is taken over as it is.`,
        );
    };
    const beforeCreate = askAgain ? [new pulumi.ResourceHook("is-new", assertNew)] : [];

    // All other releases wait for the one that brings the network, if the stack has it.
    const releases = new Map<string, pulumi.Resource>();
    const network = [bootstrap, ...configured];
    for (const release of stack.releases) {
      const key = keyOf(release);
      const dependsOn = [
        ...before,
        ...(release.cni ? [] : network),
        ...release.after.map((other) => releases.get(other) as pulumi.Resource),
      ];
      const installed = new HelmRelease(
        release,
        { clusterName, isRunning: running.releases.has(key), beforeCreate },
        { ...inside, dependsOn },
      );
      releases.set(key, installed);
      if (release.cni) network.push(installed);
      const objects = stack.manifests
        .filter((folder) => folder.release === key)
        .flatMap((folder) => folder.objects);
      const once =
        release.lifecycle === "bootstrap" ? { running: running.objects, beforeCreate } : undefined;
      if (objects.length > 0)
        new KubernetesObjects(
          `after-${key}`,
          { objects, wait: true, once },
          { ...inside, dependsOn: installed },
        );
    }

    const ready = script(
      "nodes-ready",
      { verb: "wait-for-nodes", input: waitForNodesInput(stack) },
      network,
    );
    // Later snapshots are taken before versions change.
    const backup = script(
      "first-backup",
      { verb: "snapshot-etcd", input: snapshotInput(stack, "first") },
      [ready],
      {
        ignoreChanges: ["stdin"],
      },
    );

    pulumi.all(scripts.map(({ planned }) => planned)).apply(async (known) => {
      const planned = await compareWithNodes(known, running, stack);
      const fileWith = (hostname: string, value: string) =>
        stack.nodes
          .find((node) => node.hostname === hostname)
          ?.patches.find(({ text }) => text.includes(value))?.file;
      const refusals = await refusalsOf(planned, waitForNodesInput(stack), !askAgain, fileWith);
      if (refusals.length > 0) {
        const refused = new pulumi.RunError(
          `A running cluster cannot change this:\n${refusals.join("\n")}`,
        );
        throw Object.assign(refused, { stack: refused.message }); // Pulumi prints the stack of what is thrown here
      }
      const lines = planOf(planned, waitForNodesInput(stack), {
        ...running,
        configs: stack.configs,
      });
      if (lines.length > 0)
        pulumi.log.info(`What pulumi up will do to the nodes:\n${lines.join("\n")}`);
    });

    this.kubeconfig = kubeconfig.people;
    this.talosconfig = pulumi.secret(
      secrets.people.apply((people) =>
        talosconfigFor(
          clusterName,
          controlPlane.map(({ address }) => address),
          stack.nodes.map(({ address }) => address),
          people,
        ),
      ),
    );
    // Asked for when all that takes one has ended.
    const ended = pulumi.all([...scripts, backup].map(({ stdout }) => stdout));
    this.etcdSnapshot = ended.apply(() => newestSnapshot(stack.backupDir, clusterName) ?? "");
    this.registerOutputs({ kubeconfig: this.kubeconfig, talosconfig: this.talosconfig });
  }
}
