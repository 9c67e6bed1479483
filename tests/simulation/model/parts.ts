/** The parts of the fake cluster that a rollout must not damage, and since when each is healthy. */
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Harm } from "./machine-config.ts";
import type { App } from "./pod.ts";

/** `unsettled` is neither healthy nor known to stay broken, as during a reboot or a rebuild. */
type State = "healthy" | "unsettled" | "broken";

/** A machine, one of its services, a DaemonSet's pod on it, or the replicated storage. */
export class Part {
  readonly name: string;
  /** Undefined for storage, whose status does not say which replica has failed. */
  readonly machine: Machine | undefined;
  /** Matches the names of regressions by which the user accepts its failure. */
  readonly acceptedAs: RegExp;
  /** The kind of `Harm` that breaks it. */
  readonly harm: Harm["breaks"] | undefined;
  /** The workload, if it is a pod. */
  readonly app: App | undefined;
  healthySince = Infinity;
  brokenSince = Infinity;
  readonly #read: () => State;

  constructor(
    part: Pick<Part, "name" | "acceptedAs"> & Partial<Pick<Part, "machine" | "harm" | "app">>,
    read: () => State,
  ) {
    this.name = part.name;
    this.machine = part.machine;
    this.acceptedAs = part.acceptedAs;
    this.harm = part.harm;
    this.app = part.app;
    this.#read = read;
  }

  update(now: number): void {
    const state = this.#read();
    this.healthySince = state === "healthy" ? Math.min(this.healthySince, now) : Infinity;
    this.brokenSince = state === "broken" ? Math.min(this.brokenSince, now) : Infinity;
  }
}

const stateOf = (isBroken: unknown, isHealthy: unknown): State =>
  isBroken ? "broken" : isHealthy ? "healthy" : "unsettled";

/** Follows the health of every part, including those of machines and workloads that are added. */
export class Parts {
  readonly all: Part[] = [];
  /** Since when phoebe can use the Kubernetes API. */
  apiSince = Infinity;
  readonly #cluster: Cluster;
  readonly #watchedApps = new Map<Machine, number>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    if (cluster.storage.kind !== "none") this.all.push(storageOf(cluster));
  }

  /** Call it after any change of state. */
  update(): void {
    const { machines, workloads, scheduler, faults } = this.#cluster;
    const { daemonSets } = workloads;
    for (const machine of machines) {
      const watched = this.#watchedApps.get(machine);
      if (watched === daemonSets.length) continue;
      if (watched === undefined) this.all.push(...servicesOf(this.#cluster, machine));
      this.all.push(...daemonSets.slice(watched).map((app) => podOf(app, machine)));
      this.#watchedApps.set(machine, daemonSets.length);
    }
    for (const part of this.all) part.update(scheduler.now);

    const isUsable =
      machines.some((machine) => machine.apiServer.value && !machine.faults.has("unreachable")) &&
      !faults.has("apiUnreachable") &&
      !faults.has("apiUnauthorized");
    this.apiSince = isUsable ? Math.min(this.apiSince, scheduler.now) : Infinity;
  }
}

function servicesOf({ nodes }: Cluster, machine: Machine): Part[] {
  const { hostname, faults, kubelet, etcd, apiServer } = machine;
  const isUp = () => machine.stage === "running" && machine.isReachable && nodes.has(hostname);
  const service = (name: string, isBroken: () => unknown, works: () => boolean) =>
    new Part(
      {
        name: `the ${name} of ${hostname}`,
        machine,
        acceptedAs: new RegExp(`^node/${hostname}/${name}$`),
        harm: name === "kubelet" ? name : undefined,
      },
      () => stateOf(machine.runsServices && isBroken(), works() && isUp()),
    );
  return [
    new Part({ name: hostname, machine, acceptedAs: new RegExp(`^node/${hostname}/[A-Z]`) }, () =>
      stateOf(!machine.isReachable || !machine.active, isUp()),
    ),
    service(
      "kubelet",
      () => !kubelet.value && (faults.has("kubeletDown") || isKubeletMisconfigured(machine)),
      () => kubelet.value && machine.reportedReady.value,
    ),
    service(
      "etcd",
      () => machine.isControlPlane && machine.etcdCrashes,
      () => !machine.isControlPlane || (etcd.value && !machine.failsEtcdCheck),
    ),
    service(
      "kube-apiserver",
      () => machine.staticPodConfig.value?.breaks.apiServer,
      () => !machine.isControlPlane || apiServer.value,
    ),
  ];
}

const isKubeletMisconfigured = ({ damage, reconciledConfig }: Machine) =>
  damage.value === "kubelet" || reconciledConfig.value?.breaks.kubelet;

function podOf(app: App, machine: Machine): Part {
  const name = `the pod of ${app.name} on ${machine.hostname}`;
  const acceptedAs = new RegExp(`^daemonset/apps/${app.name}(=\\d+)?$`);
  const harm = app.name === "agent" ? "pods" : undefined;
  return new Part({ name, machine, acceptedAs, harm, app }, () =>
    stateOf(app.failsOn(machine), machine.reportedReady.value && !app.crashedAt.has(machine)),
  );
}

function storageOf({ storage, faults }: Cluster): Part {
  const hasFailed = (machine: Machine) =>
    machine.damage.value === "storage" || machine.faults.has("replicaFailed");
  return new Part({ name: "storage", acceptedAs: /^(longhorn|ceph)\b/, harm: "storage" }, () => {
    const { degraded } = storage;
    return stateOf(faults.has("storageError") || degraded.some(hasFailed), degraded.length === 0);
  });
}
