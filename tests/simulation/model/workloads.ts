/** Simulated workloads. Their pods are computed from the machines' state whenever they are read. */
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Json } from "./machine-config.ts";
import { timestamp } from "./storage.ts";

/** What happens to workloads without any rollout having caused it. */
export const workloadEvents = [
  /** Flux updates `web` to an image that never starts. */
  "brokenUpdate",
  /** Flux creates a Deployment that never starts. */
  "brokenApp",
  /** An autoscaler adds replicas to `web` that fit on no node. */
  "scaleUp",
  "scaleDown",
] as const;
/** The name of an event that is unrelated to any rollout. */
export type WorkloadEvent = (typeof workloadEvents)[number];

/** A workload in the namespace `apps`. Tests change it by assigning to its fields. */
export interface App {
  readonly kind: "Deployment" | "StatefulSet" | "DaemonSet";
  readonly name: string;
  replicas: number;
  /** Raising it changes the pod template. */
  version: number;
  /** How many of its pods can start. The rest is pending. A crash-looping pod is Ready for half of the time. */
  working: number | "crash-looping";
  /** Whether its pod crash-loops on a machine. */
  failsOn: (machine: Machine) => boolean;
  /** When its pod on each machine last crashed. That pod has been running since. */
  readonly crashedAt: Map<Machine, number>;
}

const app = (kind: App["kind"], name: string, replicas = 0): App => ({
  kind,
  name,
  replicas,
  version: 1,
  working: Infinity,
  failsOn: () => false,
  crashedAt: new Map(),
});

/** The seconds that a pod needs to become ready on a node that has just become Ready. */
const startSeconds = 3;

/**
 * The DaemonSets `cni` and `agent` run on every node. The Deployment `web` runs wherever it can,
 * and the StatefulSet `db` has a local volume on the first node. A bad config breaks `agent`.
 */
export class Workloads {
  readonly #cluster: Cluster;
  readonly #web = app("Deployment", "web", 2);
  readonly daemonSets: App[] = [
    app("DaemonSet", "cni"),
    { ...app("DaemonSet", "agent"), failsOn: ({ damage }) => damage.value === "pods" },
  ];
  readonly #apps = [...this.daemonSets, app("StatefulSet", "db", 1), this.#web];

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  happen(event: WorkloadEvent): void {
    const web = this.#web;
    this.#cluster.trace(`* workloads: ${event}`);
    if (event === "brokenUpdate") Object.assign(web, { version: web.version + 1, working: 0 });
    if (event === "brokenApp")
      this.#apps.push({ ...app("Deployment", `new-${this.#apps.length}`, 1), working: 0 });
    if (event === "scaleDown") web.replicas = 1;
    if (event === "scaleUp") {
      web.working = Math.min(Number(web.working), 2);
      web.replicas += 3;
    }
  }

  /** Adds a healthy workload. A DaemonSet ignores `replicas`. */
  add(kind: "Deployment" | "DaemonSet", name: string, replicas = 1): App {
    const added = app(kind, name, replicas);
    this.#apps.push(added);
    if (kind === "DaemonSet") this.daemonSets.push(added);
    return added;
  }

  /** Adds a Deployment whose pod is Ready for 20 s, and then down for 20 s. */
  addCrashLoop(): void {
    const name = `flaky-${this.#apps.length}`;
    this.#apps.push({ ...app("Deployment", name, 1), working: "crash-looping" });
  }

  /** The objects of a resource, such as `deployments`. */
  list(plural: string): Json[] {
    const desiredNumberScheduled = this.#nodes.length;
    return this.#apps
      .filter(({ kind }) => `${kind.toLowerCase()}s` === plural)
      .map(({ name, replicas, version }) => {
        const volumes = name === "cni" ? [{ hostPath: { path: "/etc/cni/net.d" } }] : [];
        return {
          metadata: { name, namespace: "apps", uid: name },
          spec: { replicas, template: { spec: { version, volumes } } },
          status: { desiredNumberScheduled },
        };
      });
  }

  pods(): Json[] {
    return this.#apps.flatMap((each) =>
      this.#placementOf(each).map((machine, index) => this.#pod(each, machine, index)),
    );
  }

  /** The node that has the volume of `db`. */
  get databaseHost(): Machine | undefined {
    return this.#nodes[0];
  }

  get #nodes(): Machine[] {
    const { machines, nodes } = this.#cluster;
    return machines.filter(({ hostname }) => nodes.has(hostname));
  }

  /** The node of each pod. Undefined for a pod that is pending. */
  #placementOf({ kind, replicas, working }: App): (Machine | undefined)[] {
    const nodes = this.#nodes;
    if (kind === "DaemonSet") return nodes;
    if (kind === "StatefulSet")
      return [this.databaseHost?.isDrained ? undefined : this.databaseHost];
    const usable = nodes.filter(
      ({ isDrained, reportedReady }) => !isDrained && reportedReady.value,
    );
    return Array.from({ length: replicas }, (_, index) =>
      working === "crash-looping" || index < working ? usable[index % usable.length] : undefined,
    );
  }

  #pod(app: App, machine: Machine | undefined, index: number): Json {
    const { kind, name, working } = app;
    const { now } = this.#cluster.scheduler;
    const isBroken = !!machine && app.failsOn(machine);
    const runs = working === "crash-looping" ? now % 40 < 20 : index < working && !isBroken;
    const isReady = runs && !!machine && now - machine.readySince > startSeconds;

    const isLooping = isBroken || working === "crash-looping";
    const crashedAt = isLooping ? now - (now % 40) - 20 : machine && app.crashedAt.get(machine);
    const isDeployment = kind === "Deployment";
    const owner = isDeployment ? { kind: "ReplicaSet", name: `${name}-1a` } : { kind, name };
    return {
      metadata: {
        name: `${name}-${index}`,
        namespace: "apps",
        labels: isDeployment ? { "pod-template-hash": "1a" } : {},
        ownerReferences: [{ ...owner, controller: true }],
      },
      spec: { nodeName: machine?.hostname, containers: [] },
      status: {
        phase: machine ? "Running" : "Pending",
        conditions: [{ type: "Ready", status: isReady ? "True" : "False" }],
        containerStatuses: [containerStatus(runs, crashedAt)],
      },
    };
  }
}

function containerStatus(runs: boolean, crashedAt: number | undefined): Json {
  const state = runs ? {} : { waiting: { reason: "CrashLoopBackOff" } };
  if (crashedAt === undefined) return { state };
  const [startedAt, finishedAt] = [crashedAt - 20, crashedAt].map(timestamp);
  const terminated = { reason: "Error", exitCode: 1, startedAt, finishedAt };
  return { state, restartCount: 1, lastState: { terminated } };
}
