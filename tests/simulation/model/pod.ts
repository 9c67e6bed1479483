/** One simulated pod, and the workload that it belongs to. */
import { type CrashPattern, containerStatus, crashingContainer } from "./container.ts";
import { podServersOf } from "./dns.ts";
import type { Machine } from "./machine.ts";
import type { Json } from "./machine-config.ts";
import { timestamp } from "./storage.ts";

type Labels = Readonly<Record<string, string>>;

/** A PodDisruptionBudget. By default it has the name of its workload, and selects all its pods. */
type Budget = {
  readonly name?: string;
  readonly selector?: Labels;
  /** The kind of the object that owns it, if an operator has created it. */
  readonly owner?: string;
} & ({ readonly minAvailable: number } | { readonly maxUnavailable: number });

/** A workload in the namespace `apps`. Tests change it by assigning to its fields. */
export interface App {
  /**
   * `Deployment`, `StatefulSet`, `DaemonSet`, or the kind of another controller, such as `Job`.
   * `Pod` is a pod without a controller, which nothing replaces.
   */
  readonly kind: string;
  readonly name: string;
  /** The Helm release that it belongs to. */
  release?: string;
  hostNetwork?: boolean;
  /** Further fields of its pods' spec. */
  podSpec?: object;
  /** A DaemonSet ignores it. */
  replicas: number;
  /** Raising it changes the pod template, and so replaces the pods. */
  version: number;
  /** Whether an update replaces one pod at a time, once all are Ready, and not all pods at once. */
  rolls?: boolean;
  /** How many pods such an update replaces at a time, if not one. */
  maxUnavailable?: number;
  /** A paused Deployment gets no ReplicaSet for a new template, and keeps its pods. */
  isPaused?: boolean;
  /** The version whose pods crash-loop on every node. */
  badVersion?: number;
  /** How many of its pods fit on a node. A crash-looping pod is Ready for half of the time. */
  working: number | "crash-looping";
  /** Whether its pod crash-loops on a machine. */
  failsOn: (machine: Machine) => boolean;
  /** Whether its pod fails its readiness probe on a machine. Its container keeps running. */
  isUnreadyOn?: (machine: Machine) => boolean;
  /** Whether its pod cannot pull its image on a machine. */
  cannotPullOn?: (machine: Machine) => boolean;
  /** Whether a machine has the label of the device that its pods select. */
  hasDevice?: (machine: Machine) => boolean;
  /** On these machines, its container runs for a while before each crash. */
  crashes?: CrashPattern & { readonly on: (machine: Machine) => boolean };
  /** When its pod on each machine last crashed. That pod has been running since. */
  readonly crashedAt: Map<Machine, number>;
  /** The seconds from the start of a container until its pod is Ready. */
  startSeconds: number;
  /** The seconds for which a deleted pod is terminating. */
  stopSeconds: number;
  /** If set, a container that starts after this time runs, but is not Ready, like a sealed Vault. */
  unsealedAt?: number;
  /** The hostname of each replica's first node. A DaemonSet runs on only these. */
  on?: readonly string[];
  /** What keeps each replica on that node. */
  pinnedBy?: "nodeSelector" | "volume";
  /** Whether an anti-affinity keeps its pods on different nodes. */
  spreads?: boolean;
  /** The keys of the taints that its pods tolerate. */
  tolerates?: readonly string[];
  labels?: Labels;
  /** `Never` for a pod that runs to completion. */
  restartPolicy?: "Never";
  budget?: Budget;
  /** One replica has these labels. An operator hands them on when that one's node is cordoned. */
  leader?: { index: number; readonly labels: Labels };
  /** Whether its replica on a machine is Ready, but does not follow the leader. */
  isStaleOn?: (machine: Machine) => boolean;
  /** If set, a refused eviction makes an operator move the running pod within these seconds. */
  migrationSeconds?: number;
}

/** The host paths that a workload's pods mount. Only the CNI has one. */
export const hostVolumesOf = ({ name }: Pick<App, "name">) =>
  name === "cni" ? [{ hostPath: { path: "/etc/cni/net.d" } }] : [];

/** A version of a workload's pod template: a ReplicaSet or a ControllerRevision. */
export interface Revision {
  readonly version: number;
  readonly hash: string;
  /** How many templates the workload had had when it last selected this revision. */
  readonly generation: number;
}

/** The labels by which a controller recognizes the revision of a pod. */
export function revisionLabelsOf({ kind, name }: App, { hash, generation }: Revision): Labels {
  if (kind === "Deployment") return { "pod-template-hash": hash };
  if (kind === "StatefulSet") return { "controller-revision-hash": `${name}-${hash}` };
  if (kind !== "DaemonSet") return {};
  return { "controller-revision-hash": hash, "pod-template-generation": String(generation) };
}

/** A pod. Times are virtual seconds since the Unix epoch. */
export class Pod {
  readonly app: App;
  readonly index: number;
  readonly uid: string;
  readonly name: string;
  readonly version: number;
  /** The revision that its controller had selected when it was created. */
  readonly revision: Revision;
  /** Undefined until it is scheduled. */
  machine: Machine | undefined;
  /** When its container last started. `Infinity` while it has none. */
  startedAt = Infinity;
  /** When it was deleted or evicted. `Infinity` unless it is terminating. */
  deletedAt = Infinity;
  isReady = false;
  /** The name servers that its node gave to pods when it started. */
  nodeServers: readonly string[] = [];
  /** When `isReady` last changed, or else when it was created or scheduled. */
  changedAt: number;
  readonly #createdAt: number;
  #readyAt = Infinity;
  #boots = 0;
  /** When it last failed its readiness probe. */
  #unreadyAt = -Infinity;

  constructor(app: App, revision: Revision, index: number, uid: string, now: number) {
    const isNumbered = /^(Stateful|Daemon)Set$/.test(app.kind) || app.pinnedBy === "volume";
    this.app = app;
    this.index = index;
    this.uid = uid;
    this.name = app.kind === "Pod" ? app.name : `${app.name}-${isNumbered ? index : `x${uid}`}`;
    this.version = revision.version;
    this.revision = revision;
    this.#createdAt = now;
    this.changedAt = now;
  }

  get isTerminating(): boolean {
    return this.deletedAt !== Infinity;
  }

  /** Whether it stays unavailable, however long one waits, for a reason other than its version. */
  get isBroken(): boolean {
    const { app, machine, startedAt } = this;
    const isSealed = startedAt !== Infinity && startedAt > (app.unsealedAt ?? Infinity);
    return !!machine && (isSealed || app.failsOn(machine) || !!app.cannotPullOn?.(machine));
  }

  get labels(): Labels {
    const { name, labels, leader } = this.app;
    return {
      app: name,
      ...labels,
      ...revisionLabelsOf(this.app, this.revision),
      ...(leader?.index === this.index && leader.labels),
    };
  }

  /** Starts its container at that time, which may be past. */
  start(at: number): void {
    this.startedAt = at;
    this.#boots = this.machine?.boots ?? 0;
    if (this.machine) this.nodeServers = podServersOf(this.machine);
  }

  /** Does the kubelet's work. Returns whether it has started the container. */
  update(now: number): boolean {
    const { app, machine } = this;
    if (!machine) return false;
    this.#becomeReady(now);
    const isDue = this.startedAt === Infinity || this.#boots !== machine.boots;
    const starts = isDue && machine.kubelet.value && !this.isTerminating;
    if (starts) this.start(now);

    if (app.isUnreadyOn?.(machine)) this.#unreadyAt = now;
    const isDown = this.#unreadyAt === now || this.isBroken || !this.#runsAt(now);
    const workingSince = this.#crashingAt(now)?.workingSince ?? this.startedAt;
    this.#readyAt = isDown
      ? Infinity
      : Math.max(workingSince + app.startSeconds, machine.readySince, this.#unreadyAt);
    if (this.isReady && this.#readyAt > now) [this.isReady, this.changedAt] = [false, now];
    this.#becomeReady(now);
    return starts;
  }

  #becomeReady(now: number): void {
    if (!this.isReady && this.#readyAt <= now)
      [this.isReady, this.changedAt] = [true, this.#readyAt];
  }

  #runsAt(now: number): boolean {
    const { app, machine } = this;
    return app.working === "crash-looping" ? now % 40 < 20 : !(machine && this.#failsOn(machine));
  }

  #crashingAt(now: number) {
    const { app, machine, startedAt } = this;
    if (!machine || startedAt === Infinity || !app.crashes?.on(machine)) return undefined;
    return crashingContainer(app.crashes, startedAt, now);
  }

  #failsOn(machine: Machine): boolean {
    return this.version === this.app.badVersion || this.app.failsOn(machine);
  }

  /** The object that the API returns. */
  toObject(now: number): Json {
    const { app, machine, index } = this;
    const { kind, name, pinnedBy, tolerates } = app;
    const owner =
      kind === "Deployment"
        ? { kind: "ReplicaSet", name: `${name}-${this.revision.hash}` }
        : { kind, name };
    const claim = { name: "data", persistentVolumeClaim: { claimName: `${name}-${index}` } };
    return {
      metadata: {
        name: this.name,
        namespace: "apps",
        uid: this.uid,
        creationTimestamp: timestamp(this.#createdAt),
        labels: this.labels,
        ownerReferences: kind === "Pod" ? undefined : [{ ...owner, controller: true }],
        deletionTimestamp: this.isTerminating ? timestamp(this.deletedAt + 30) : undefined,
      },
      spec: {
        nodeName: machine?.hostname,
        nodeSelector:
          pinnedBy === "nodeSelector" ? { "kubernetes.io/hostname": app.on?.[index] } : undefined,
        tolerations: tolerates?.map((key) => ({ key, operator: "Exists" })),
        volumes: pinnedBy === "volume" ? [claim] : hostVolumesOf(app),
        restartPolicy: app.restartPolicy ?? (kind === "Job" ? "Never" : "Always"),
        containers: [],
        resources: kind === "DaemonSet" ? undefined : { requests: { memory: "256Mi" } },
        ...app.podSpec,
      },
      status: machine ? this.#statusOn(machine, now) : this.#pendingStatus(),
    };
  }

  #pendingStatus(): Json {
    const why = { reason: "Unschedulable", message: "0 nodes are available" };
    const lastTransitionTime = timestamp(this.changedAt);
    const conditions = [{ type: "PodScheduled", status: "False", lastTransitionTime, ...why }];
    return { phase: "Pending", conditions };
  }

  #statusOn(machine: Machine, now: number): Json {
    const { app, isReady, startedAt } = this;
    const ready = {
      type: "Ready",
      status: isReady ? "True" : "False",
      lastTransitionTime: timestamp(this.changedAt),
      message: isReady ? undefined : "containers with unready status: [app]",
    };
    if (startedAt === Infinity) return { phase: "Pending", conditions: [ready] };

    if (app.cannotPullOn?.(machine)) {
      const waiting = { reason: "ImagePullBackOff", message: "429 Too Many Requests" };
      return { phase: "Pending", conditions: [ready], containerStatuses: [{ state: { waiting } }] };
    }

    const isLooping = this.#failsOn(machine) || app.working === "crash-looping";
    const crashedAt = isLooping ? now - (now % 40) - 20 : app.crashedAt.get(machine);
    const container =
      this.#crashingAt(now)?.status ??
      containerStatus({ runs: this.#runsAt(now), startedAt, crashedAt }, now);
    return { phase: "Running", conditions: [ready], containerStatuses: [container] };
  }
}
