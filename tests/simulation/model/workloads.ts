/** Simulated workloads, with their controllers, the scheduler and the disruption budgets. */
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Json } from "./machine-config.ts";
import { type App, hostVolumesOf, Pod, type Revision, revisionLabelsOf } from "./pod.ts";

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

/** The fields of a workload that differ from those of a plain one, which starts in seconds. */
export type AppOptions = Partial<Omit<App, "kind" | "name" | "crashedAt">>;

const app = (kind: string, name: string, options: AppOptions = {}): App => ({
  kind,
  name,
  replicas: 1,
  version: 1,
  working: Infinity,
  failsOn: () => false,
  crashedAt: new Map(),
  startSeconds: 3,
  stopSeconds: 5,
  ...options,
});

/** How long a pod tolerates a Node that is not Ready. This is Kubernetes's default. */
const tolerationSeconds = 300;

/**
 * The DaemonSets `cni` and `agent` run on every node. The Deployment `web` runs wherever it can,
 * and the StatefulSet `db` only on the first node. A bad config breaks `agent`.
 */
export class Workloads {
  readonly #cluster: Cluster;
  readonly #web = app("Deployment", "web", { replicas: 2 });
  readonly #db = app("StatefulSet", "db", { pinnedBy: "nodeSelector" });
  readonly daemonSets: App[] = [
    app("DaemonSet", "cni"),
    app("DaemonSet", "agent", { failsOn: ({ damage }) => damage.value === "pods" }),
  ];
  /** The workloads that a test has added, except DaemonSets. */
  readonly added: App[] = [];
  readonly #pods = new Map<App, Pod[]>(
    [...this.daemonSets, this.#db, this.#web].map((each) => [each, []]),
  );
  /** Each workload's revisions. The last is the one that its controller has selected. */
  readonly #revisions = new Map<App, Revision[]>();
  /** The machines that have a Node. */
  #nodes: Machine[] = [];
  /** Whether the controllers are older than Kubernetes 1.34. */
  #precedes134 = false;
  #lastUid = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  happen(event: WorkloadEvent): void {
    const web = this.#web;
    this.#cluster.trace(`* workloads: ${event}`);
    if (event === "brokenUpdate") Object.assign(web, { version: web.version + 1, working: 0 });
    if (event === "brokenApp")
      this.#pods.set(app("Deployment", `new-${this.#pods.size}`, { working: 0 }), []);
    if (event === "scaleDown") web.replicas = 1;
    if (event === "scaleUp") {
      web.working = Math.min(Number(web.working), 2);
      web.replicas += 3;
    }
    this.reconcile();
  }

  /** Adds a workload whose pods have been running for an hour. */
  add(kind: string, name: string, options?: AppOptions): App {
    const { scheduler, storage, machines } = this.#cluster;
    const added = app(kind, name, options);
    const pods: Pod[] = [];
    this.#pods.set(added, pods);
    (kind === "DaemonSet" ? this.daemonSets : this.added).push(added);

    for (const [index, hostname] of (kind === "DaemonSet" ? [] : (added.on ?? [])).entries()) {
      const machine = machines.find((each) => each.hostname === hostname) as Machine;
      pods.push(Object.assign(this.#newPod(added, index), { machine }));
      if (added.pinnedBy === "volume")
        storage.addLocal(`${name}-${index}`, machine, undefined, "apps");
    }
    this.reconcile();
    for (const pod of this.podsOf(added)) if (pod.machine) pod.start(scheduler.now - 3600);
    this.#cluster.reconcile();
    return added;
  }

  /** Adds a Deployment whose pod is Ready for 20 s, and then down for 20 s. */
  addCrashLoop(): void {
    this.add("Deployment", `flaky-${this.#pods.size}`, { working: "crash-looping" });
  }

  /** The pods of a workload, as of the last `reconcile`. */
  podsOf(app: App): readonly Pod[] {
    return this.#pods.get(app) ?? [];
  }

  /** All pods, as they are now. */
  get pods(): Pod[] {
    this.reconcile();
    return [...this.#pods.values()].flat();
  }

  /** How many pods of a workload are Ready now. */
  readyCountOf(app: App): number {
    this.reconcile();
    return this.podsOf(app).filter(isHealthy).length;
  }

  /** The pods that a drain has to remove from a machine. */
  evictableOn(machine: Machine): Pod[] {
    return this.pods.filter((pod) => pod.machine === machine && pod.app.kind !== "DaemonSet");
  }

  /** The objects of a resource, such as `deployments`. */
  list(plural: string): Json[] {
    this.reconcile();
    if (plural === "replicasets" || plural === "controllerrevisions") {
      return [...this.#pods.keys()]
        .filter(({ kind }) => (kind === "Deployment") === (plural === "replicasets"))
        .flatMap((app) =>
          this.#revisionsOf(app).map((each, index) => revisionObjectOf(app, each, index + 1)),
        );
    }
    return [...this.#pods]
      .filter(([{ kind }]) => `${kind.toLowerCase()}s` === plural)
      .map(([app, pods]) => this.#objectOf(app, pods));
  }

  #objectOf(app: App, pods: readonly Pod[]): Json {
    const { kind, name, replicas, release, rolls, maxUnavailable = 1, isPaused } = app;
    const { hash, generation } = this.#revisionOf(app);
    const isDaemonSet = kind === "DaemonSet";
    const rollingUpdate = { maxUnavailable: rolls ? maxUnavailable : "100%", maxSurge: 0 };
    const annotations = {
      ...(release && { "meta.helm.sh/release-name": release }),
      ...(isDaemonSet && { "deprecated.daemonset.template.generation": String(generation) }),
    };
    return {
      metadata: { name, namespace: "apps", uid: name, annotations },
      spec: {
        replicas,
        paused: isPaused,
        template: templateOf(app, app.version),
        ...(isDaemonSet && { updateStrategy: { type: "RollingUpdate", rollingUpdate } }),
      },
      status: {
        desiredNumberScheduled: pods.length,
        updatedNumberScheduled: pods.filter((pod) => this.#isUpdated(pod)).length,
        numberReady: pods.filter(isHealthy).length,
        ...(kind === "StatefulSet" && { updateRevision: `${name}-${hash}` }),
      },
    };
  }

  /**
   * Brings a workload's revisions up to date. Kubernetes 1.34 serializes a template differently, so
   * a DaemonSet's controller of that version no longer recognizes an older revision.
   */
  #revisionsOf(app: App): Revision[] {
    const { kind, version, isPaused } = app;
    const hash = `${version}${kind === "DaemonSet" && this.#precedes134 ? "b" : "a"}`;
    const known = this.#revisions.get(app) ?? [];
    const last = known.at(-1);
    if (last && (last.hash === hash || isPaused)) return known;
    const generation = (last?.generation ?? 0) + (last?.version === version ? 0 : 1);
    const next = [...known.filter((each) => each.hash !== hash), { version, hash, generation }];
    this.#revisions.set(app, next);
    return next;
  }

  #revisionOf(app: App): Revision {
    return this.#revisionsOf(app).at(-1) as Revision;
  }

  /** Whether a pod's controller counts it as up to date. */
  #isUpdated({ app, revision }: Pod): boolean {
    const { hash, generation } = this.#revisionOf(app);
    return revision.hash === hash || revision.generation === generation;
  }

  /** The PodDisruptionBudgets. */
  budgets(): Json[] {
    this.reconcile();
    return this.added.flatMap((app) => {
      if (!app.budget) return [];
      const { name = app.name, selector = { app: app.name }, owner, ...limit } = app.budget;
      const spec = { selector: { matchLabels: selector }, ...limit };
      const ownerReferences = owner && [{ kind: owner, name: app.name, controller: true }];
      const metadata = { name, namespace: "apps", ownerReferences };
      return [
        { metadata, spec, status: this.#budgetStatusOf(app) },
        this.#replicaBudgetOf(app) ?? [],
      ].flat();
    });
  }

  /** From three instances up, CloudNativePG has a second budget, which lets one replica be down. */
  #replicaBudgetOf(app: App) {
    if (app.kind !== "Cluster" || !app.budget || app.replicas < 3) return undefined;
    const replicas = this.podsOf(app).filter(({ index }) => index !== app.leader?.index);
    const [currentHealthy, desiredHealthy] = [replicas.filter(isHealthy).length, app.replicas - 2];
    const disruptionsAllowed = Math.max(0, currentHealthy - desiredHealthy);
    return {
      metadata: { name: app.name, namespace: "apps" },
      spec: { selector: { matchLabels: app.labels } },
      status: { disruptionsAllowed, currentHealthy, desiredHealthy },
    };
  }

  /** The name of the budget that selects a pod, if any. */
  budgetOf({ app, labels }: Pod): string | undefined {
    const selector = Object.entries(app.budget?.selector ?? {});
    const selects = app.budget && selector.every(([key, value]) => labels[key] === value);
    return selects ? (app.budget?.name ?? app.name) : undefined;
  }

  #budgetStatusOf(app: App) {
    const { budget = { minAvailable: 0 }, replicas } = app;
    const selected = this.podsOf(app).filter((pod) => this.budgetOf(pod));
    const currentHealthy = selected.filter(isHealthy).length;
    const [expectedPods, desiredHealthy] =
      "minAvailable" in budget
        ? [selected.length, budget.minAvailable]
        : [replicas, Math.max(0, replicas - budget.maxUnavailable)];
    const disruptionsAllowed = Math.max(0, currentHealthy - desiredHealthy);
    return { disruptionsAllowed, currentHealthy, desiredHealthy, expectedPods };
  }

  /**
   * Deletes a pod, unless its budget refuses that. Returns whether the pod is terminating.
   *
   * @see https://kubernetes.io/docs/tasks/run-application/configure-pdb/#unhealthy-pod-eviction-policy
   */
  evict(pod: Pod): boolean {
    const { app } = pod;
    const status = this.budgetOf(pod)
      ? this.#budgetStatusOf(app)
      : this.#replicaBudgetOf(app)?.status;
    const isProtected = status && !pod.isTerminating && pod.startedAt !== Infinity;
    const isSpare = status && !pod.isReady && status.currentHealthy >= (status.desiredHealthy || 1);
    if (isProtected && status.disruptionsAllowed === 0 && !isSpare) {
      if (app.migrationSeconds)
        this.#cluster.scheduler.after(app.migrationSeconds, () => this.#migrate(pod));
      return false;
    }
    this.delete(pod);
    return true;
  }

  /** Deletes a pod, whatever its budget says. */
  delete(pod: Pod): void {
    if (pod.isTerminating) return;
    const { scheduler, reconcile } = this.#cluster;
    pod.deletedAt = scheduler.now;
    if (pod.app.kind === "Pod") pod.app.replicas = 0;
    scheduler.after(pod.app.stopSeconds, reconcile);
    this.reconcile();
  }

  #migrate(pod: Pod): void {
    if (pod.isTerminating || !this.placesFor(pod).some((other) => other !== pod.machine)) return;
    this.delete(pod);
    for (const next of this.podsOf(pod.app)) if (!next.isTerminating) next.start(pod.startedAt);
  }

  /** How many more pods a machine's Node admits, as of the last `reconcile`. */
  roomOn(machine: Machine): number {
    const { pods = 110 } = this.#cluster.nodes.get(machine.hostname)?.status.allocatable ?? {};
    let room = Number(pods) - machine.otherPods;
    for (const each of this.#pods.values())
      for (const pod of each) if (pod.machine === machine) room--;
    return room;
  }

  /** The pods that only take up room, as the API lists them. They belong to no workload. */
  get otherPodObjects(): Json[] {
    return this.#cluster.machines.flatMap(({ hostname, otherPods }) =>
      Array.from({ length: otherPods }, (_, index) => ({
        metadata: { name: `other-${hostname}-${index}`, namespace: "default" },
        spec: { nodeName: hostname, containers: [] },
        status: { phase: "Running", conditions: [{ type: "Ready", status: "True" }] },
      })),
    );
  }

  /** Gives a machine so many other pods that only this many more fit. */
  fill(machine: Machine, room = 0): void {
    this.reconcile();
    machine.otherPods += this.roomOn(machine) - room;
  }

  /** The nodes on which the scheduler could put a pod now. */
  placesFor({ app, index, machine: current }: Pod): Machine[] {
    if (typeof app.working === "number" && index >= app.working) return [];
    const isTolerated = ({ key, effect }: Json) =>
      effect === "PreferNoSchedule" || app.tolerates?.includes(key);
    return this.#nodes.filter((machine) => {
      const { unschedulable, taints = [] } = this.#cluster.nodes.get(machine.hostname).spec;
      if (unschedulable || !machine.reportedReady.value || !taints.every(isTolerated)) return false;
      if (app.hasDevice?.(machine) === false) return false;
      if (machine !== current && this.roomOn(machine) <= 0) return false;
      if (app.pinnedBy) return machine.hostname === app.on?.[index];
      return !app.spreads || !this.podsOf(app).some((other) => other.machine === machine);
    });
  }

  /** Runs the controllers, the scheduler and the kubelets once. */
  reconcile(): void {
    const { machines, nodes, hasApiServer } = this.#cluster;
    this.#nodes = machines.filter(({ hostname }) => nodes.has(hostname));
    const leader = machines.find(({ apiServer }) => apiServer.value)?.active;
    if (leader) this.#precedes134 = Number(leader.controlPlaneVersion.split(".")[1]) < 34;
    // `db` follows its volume, which the user restores when the first node is removed.
    const first = this.#nodes[0]?.hostname;
    if (first && first !== this.#db.on?.[0]) this.#db.on = [first];

    for (const app of this.#pods.keys()) {
      if (hasApiServer) this.#control(app);
      for (const pod of this.podsOf(app)) this.#run(pod);
      if (app.leader) this.#handOver(app, app.leader);
    }
  }

  #run(pod: Pod): void {
    const { scheduler, reconcile } = this.#cluster;
    // The oracle follows the health of added workloads, and so has to see when a pod is Ready.
    if (pod.update(scheduler.now) && (this.added.includes(pod.app) || pod.app.rolls))
      scheduler.after(pod.app.startSeconds, reconcile);
  }

  /** Removes the pods that are gone, and creates and schedules the missing ones. */
  #control(app: App): void {
    let pods = this.#pods.get(app) as Pod[];
    if (pods.some((pod) => this.#isGone(pod))) {
      pods = pods.filter((pod) => !this.#isGone(pod));
      this.#pods.set(app, pods);
    }
    if (app.kind === "DaemonSet") this.#addDaemons(app, pods);
    else this.#addReplicas(app, pods);
    if (app.rolls) this.#roll(app, pods);
    for (const pod of pods) if (!pod.machine) this.#schedule(pod);
  }

  /** Deletes an outdated pod that is down, or else any outdated pod while few enough are down. */
  #roll(app: App, pods: readonly Pod[]): void {
    const { scheduler, reconcile } = this.#cluster;
    const outdated = pods.filter((pod) => !this.#isUpdated(pod) && !pod.isTerminating);
    // A Deployment has already replaced a terminating pod, which may never end on a dead node.
    const counted = pods.filter((pod) => app.kind !== "Deployment" || !pod.isTerminating);
    const down = counted.filter((pod) => !isHealthy(pod)).length;
    const next =
      down < (app.maxUnavailable ?? 1) ? outdated[0] : outdated.find((pod) => !pod.isReady);
    if (!next) return;
    next.deletedAt = scheduler.now;
    scheduler.after(app.stopSeconds, reconcile);
  }

  #addReplicas(app: App, pods: Pod[]): void {
    const { now } = this.#cluster.scheduler;
    for (const pod of pods) {
      const isLost = pod.machine?.readySince === Infinity;
      if (isLost && now - (pod.machine as Machine).readyChangedAt > tolerationSeconds) {
        pod.deletedAt = Math.min(pod.deletedAt, now);
        if (app.kind === "Pod") app.replicas = 0;
      }
    }
    // A pod with a stable name is replaced only when it is gone.
    const waits = app.kind === "StatefulSet" || app.pinnedBy === "volume";
    for (let index = 0; index < app.replicas; index++) {
      if (!pods.some((pod) => pod.index === index && (waits || !pod.isTerminating)))
        pods.push(this.#newPod(app, index));
    }
  }

  #addDaemons(app: App, pods: Pod[]): void {
    if (pods.length === this.#nodes.length) return;
    for (const [index, machine] of this.#nodes.entries()) {
      if (wantsDaemonOn(app, machine) && !pods.some((pod) => pod.machine === machine))
        pods.push(Object.assign(this.#newPod(app, index), { machine }));
    }
  }

  #isGone(pod: Pod): boolean {
    const { app, machine, index, version, deletedAt, isTerminating } = pod;
    if (version !== app.version && !app.rolls && !this.#isUpdated(pod)) return true;
    if (machine && !this.#nodes.includes(machine)) return true;
    if (machine && app.kind === "DaemonSet" && !wantsDaemonOn(app, machine)) return true;
    if (!isTerminating) return app.kind !== "DaemonSet" && index >= app.replicas;
    // Only a kubelet confirms that a pod has ended.
    const hasStopped = this.#cluster.scheduler.now >= deletedAt + app.stopSeconds;
    return !machine || (hasStopped && machine.kubelet.value);
  }

  #newPod(app: App, index: number): Pod {
    const { now } = this.#cluster.scheduler;
    return new Pod(app, this.#revisionOf(app), index, String(++this.#lastUid), now);
  }

  /** Prefers the node with the fewest pods of the same workload, and then with the fewest pods. */
  #schedule(pod: Pod): void {
    const places = this.placesFor(pod);
    if (places.length === 0) return;
    const all = [...this.#pods.values()].flat();
    const loadOf = (machine: Machine) =>
      all.reduce(
        (sum, other) => sum + (other.machine !== machine ? 0 : other.app === pod.app ? 1000 : 1),
        0,
      );
    pod.machine = places.reduce((best, each) => (loadOf(each) < loadOf(best) ? each : best));
    pod.changedAt = this.#cluster.scheduler.now;
  }

  #handOver(app: App, leader: NonNullable<App["leader"]>): void {
    const canLead = (pod: Pod) =>
      isHealthy(pod) && !this.#cluster.nodes.get(pod.machine?.hostname ?? "")?.spec.unschedulable;
    const pods = this.podsOf(app);
    // As in CloudNativePG's `setPrimaryOnSchedulableNode`, a switchover waits for instances that run
    // but are not Ready, and needs a replica that streams. A failover takes any replica.
    const isSwitchover = pods.some((pod) => pod.index === leader.index && isHealthy(pod));
    if (isSwitchover && pods.some(({ machine }) => machine && app.isUnreadyOn?.(machine))) return;
    const candidates = pods
      .filter(canLead)
      .filter(({ machine }) => !(isSwitchover && machine && app.isStaleOn?.(machine)));
    if (!candidates.some(({ index }) => index === leader.index))
      leader.index = candidates[0]?.index ?? leader.index;
  }
}

/** A workload's pod template in one of its versions. */
const templateOf = (app: App, version: number): Json => ({
  spec: {
    version,
    volumes: hostVolumesOf(app),
    hostNetwork: app.hostNetwork,
    containers: app.name === "cni" ? [{ name: "agent", image: "example.com/cni" }] : [],
  },
});

function revisionObjectOf(app: App, revision: Revision, number: number): Json {
  const labels = revisionLabelsOf(app, revision);
  const name = `${app.name}-${revision.hash}`;
  const metadata = { name, labels, ownerReferences: [{ uid: app.name }] };
  const template = templateOf(app, revision.version);
  if (app.kind !== "Deployment")
    return { metadata, revision: number, data: { spec: { template } } };
  const annotations = { "deployment.kubernetes.io/revision": String(number) };
  return {
    metadata: { ...metadata, annotations },
    spec: { template: { ...template, metadata: { labels } } },
  };
}

const isHealthy = (pod: Pod) => pod.isReady && !pod.isTerminating;

const wantsDaemonOn = ({ on, hasDevice }: App, machine: Machine) =>
  on?.includes(machine.hostname) !== false && hasDevice?.(machine) !== false;
