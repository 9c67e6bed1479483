import * as pulumi from "@pulumi/pulumi";
import * as talos from "@pulumiverse/talos";
import { talosconfigFor } from "../config/credentials.ts";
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
import { compareWithNodes, type Running } from "../operations/takeover.ts";
import { Bootstrap } from "./bootstrap.ts";
import { ClusterApps } from "./cluster-apps.ts";
import { ClusterSecrets } from "./cluster-secrets.ts";
import { Kubeconfig } from "./kubeconfig.ts";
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
    const secrets = new ClusterSecrets("secrets", { bundle: stack.bundle }, { parent: this });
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
      (schematic) =>
        new Schematic(
          `schematic-${schematic.id.slice(0, 12)}`,
          { schematic },
          { parent: this, provider },
        ),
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
      credentials: secrets.stack,
      node: first.address,
      apiServer: running.address,
    };
    const kubeconfig = new Kubeconfig("kubeconfig", access, {
      parent: this,
      provider,
      dependsOn: bootstrap,
    });
    const { cni } = new ClusterApps(
      "apps",
      {
        stack,
        clusterId: stack.bundle.cluster.id,
        kubeconfig: kubeconfig.stack,
        observed: running.apps,
        nodeSteps: configured,
      },
      { parent: this, dependsOn: bootstrap },
    );
    const network = [bootstrap, ...configured, ...(cni ? [cni] : [])];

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
      const refusals = await refusalsOf(
        planned,
        waitForNodesInput(stack),
        running.kubernetesVersion !== undefined,
        fileWith,
      );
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
