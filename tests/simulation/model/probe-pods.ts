/**
 * The pods, Jobs and Services that phoebe creates itself, and what a kubelet reports about such a
 * pod.
 */

import { exitCodes, hostScript, podScript } from "../../../lib/rollout/probes/transfer.ts";
import { ApiError } from "../../../lib/util/errors.ts";
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Json } from "./machine-config.ts";

/** Matches the paths of these objects, and of their events. */
export const probePath = /\/namespaces\/kube-system\/(pods|jobs|events|services|endpointslices)\b/;

/** The API server's store of those objects, with Kubernetes's garbage collection. */
export class ProbePods {
  /** Whether an admission policy refuses the pods. */
  areRefused = false;
  /** Whether such a policy refuses only their Services. */
  areServicesRefused = false;
  /** How many of the next pods get no status from their kubelet. */
  overduePods = 0;
  /** Whether a NetworkPolicy drops all traffic from and to the pods. */
  areIsolated = false;
  /** Whether a machine's CNI agent carries no traffic, although it is Ready. */
  isCutOff = (_machine: Machine) => false;
  /** Whether a machine forwards its pods' connections to a new Service. */
  hasServices = (_machine: Machine) => true;
  /** Whether a machine's pods reach the Service `kubernetes`. */
  hasApiService = (_machine: Machine) => true;
  /** How many of the next pods that look up a name get no answer. */
  lostLookups = 0;
  /** How many of the next pods that look up a name cannot pull their image. */
  failedLookupPulls = 0;
  /** Whether the cluster's DNS answers. */
  hasDns = () => true;
  /** Whether a machine's pods reach the outside, as long as the machine itself does. */
  hasEgress = (_machine: Machine) => true;
  /** Whether the outside host answers. Images may still come from a cache. */
  isOutsideUp = true;
  /** Until this time, no pod gets a status from its kubelet. */
  slowUntil = 0;
  /** The images that these pods have pulled, each after its node's name. */
  readonly #pulled = new Set<string>();
  readonly #cluster: Cluster;
  readonly #objects = new Map<string, Json>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** The names of the objects that exist. */
  get names(): string[] {
    return [...this.#objects.keys()];
  }

  write(method: string, path: string, body: Json): Json {
    if (method === "DELETE") return this.#delete(path.split("/").at(-1) as string);
    if (
      path.endsWith("/pods")
        ? this.areRefused
        : this.areServicesRefused && path.endsWith("/services")
    )
      throw new ApiError(400, 'admission webhook "validate.kyverno.svc" denied the request');

    const name = body.metadata.generateName + this.#cluster.nextId();
    const spec = { ...body.spec, ...(path.endsWith("/services") && { clusterIP: "10.96.0.99" }) };
    const object = { ...body, spec, metadata: { ...body.metadata, name, uid: name } };
    const isOverdue = path.endsWith("/pods") && this.overduePods > 0;
    if (isOverdue) this.overduePods--;
    const isLookup = spec.containers?.[0].command?.[0] === "nslookup";
    const failsToPull = isLookup && this.failedLookupPulls > 0;
    if (failsToPull) this.failedLookupPulls--;
    const isLost = isLookup && this.lostLookups > 0;
    if (isLost) this.lostLookups--;
    this.#objects.set(name, {
      ...object,
      spec: { ...object.spec, isLost, failsToPull },
      isOverdue,
    });
    const { completions, ttlSecondsAfterFinished } = spec;
    if (completions === 0 && ttlSecondsAfterFinished !== undefined)
      this.#cluster.scheduler.after(ttlSecondsAfterFinished, () => this.#delete(name));
    return object;
  }

  #delete(name: string): Json {
    this.#objects.delete(name);
    for (const [other, { metadata }] of this.#objects)
      if (metadata.ownerReferences?.[0].uid === name) this.#objects.delete(other);
    return {};
  }

  /** Reads a pod, its log or its events, or connects to the pod from the API server's machine. */
  read(path: string, server: Machine): Json {
    const [podPath = "", subresource] = path.split(/\/(?=log\?)|:\d+\/(?=proxy)/);
    const pod = this.#objects.get(podPath.split(/\/|%3D/).at(-1) as string);
    if (!pod) throw new ApiError(404, "not found");
    if (subresource?.startsWith("log")) return this.#readLog(pod.spec);
    if (subresource) throw this.#connect(pod.spec, server);
    const isSlow = pod.isOverdue || this.#cluster.scheduler.now < this.slowUntil;
    const { state, events = [] } = isSlow ? {} : this.#start(pod.spec);
    if (path.includes("/events")) return { items: events };
    const podIP = state && events.length === 0 ? "172.16.0.9" : undefined;
    return { ...pod, status: { podIP, containerStatuses: [{ name: "probe", state }] } };
  }

  /** Returns the API server's error. Nothing listens in the pod. */
  #connect({ nodeName }: Json, server: Machine): ApiError {
    const isApart = this.#areApart(server, this.#machineNamed(nodeName));
    const cause = isApart ? "i/o timeout" : "connect: connection refused";
    return new ApiError(503, `error trying to reach service: dial tcp 172.16.0.9:9: ${cause}`);
  }

  #machineNamed(name: string): Machine | undefined {
    return this.#cluster.machines.find(({ hostname }) => hostname === name);
  }

  /** Whether no packet passes between the pods of two machines. */
  #areApart(a: Machine, b: Machine | undefined): boolean {
    if (!b?.runsServices || this.areIsolated) return true;
    const lacksTunnel = (end: Machine) =>
      this.isCutOff(end) || end.network.hasStaleAddress || end.active?.text.includes("no-tunnel");
    return (
      a !== b && ([a, b].some(lacksTunnel) || this.#cluster.partitions.separates("traffic", a, b))
    );
  }

  /** Returns the exit code of a script that sends large requests. TCP uses the smaller MTU. */
  #transfer(client: Machine, [, , script, url = "", serverName = ""]: string[]): number {
    const { switchMtu, cniFollowsMtu, machines } = this.#cluster;
    if (script === hostScript) {
      const server = machines.find((each) => each.isAt(new URL(url).hostname));
      return server && Math.min(client.mtu, server.mtu) > switchMtu ? exitCodes.largeLost : 0;
    }
    const server = this.#machineNamed(this.#objects.get(serverName)?.spec.nodeName);
    if (!server || this.#areApart(client, server) || !this.hasServices(client))
      return exitCodes.unreachable;
    const mtuOf = ({ mtu, network }: Machine) => (cniFollowsMtu ? mtu : network.startedWithMtu);
    if (client !== server && Math.min(mtuOf(client), mtuOf(server)) > switchMtu)
      return exitCodes.largeLost;
    const isAdvertised = machines.some(
      (each) => each.isControlPlane && !each.network.hasStaleAddress,
    );
    return isAdvertised && this.hasApiService(client) ? 0 : exitCodes.noApi;
  }

  /** The API server gets a log from the kubelet. */
  #readLog(spec: Json): string {
    const machine = this.#machineNamed(spec.nodeName);
    if (!machine?.kubelet.value) throw new ApiError(500, "connect: connection refused");
    if (machine.awaitsServingCertificate)
      throw new ApiError(500, "remote error: tls: internal error");
    if (!this.#start(spec).state?.terminated)
      throw new ApiError(400, 'container "probe" is waiting to start');
    return "p";
  }

  /** As on Talos 1.14, a sandbox's failure shows only in an event. */
  #start({ nodeName, failsToPull, ...spec }: Json) {
    const [{ image, imagePullPolicy, args, command }] = spec.containers;
    const machine = this.#machineNamed(nodeName);
    if (!machine?.kubelet.value || this.#cluster.partitions.hits("readiness", machine)) return {};
    if (machine.active?.text.includes("/usr/bin/crun")) {
      const message = "OCI runtime create failed: /usr/bin/crun: no such file or directory";
      const events = [{ reason: "FailedCreatePodSandBox", message }];
      return { state: { waiting: { reason: "ContainerCreating" } }, events };
    }
    const hasImage = image.includes("/pause:") || this.#pulled.has(`${nodeName} ${image}`);
    const pullError = failsToPull ? "connection reset by peer" : machine.registryError;
    const message = (imagePullPolicy === "Always" || !hasImage) && pullError;
    if (message) return { state: { waiting: { reason: "ErrImagePull", message } } };
    this.#pulled.add(`${nodeName} ${image}`);

    if (command?.[0] === "httpd") return { state: { running: {} } };
    if ([podScript, hostScript].includes(command?.[2]))
      return { state: { terminated: { exitCode: this.#transfer(machine, command) } } };
    const error = this.#runCommand(machine, spec);
    if (error) return { state: { terminated: { exitCode: 1, reason: "Error", message: error } } };
    return { state: args || command ? { terminated: { exitCode: 0 } } : { running: {} } };
  }

  /** Returns what a pod's lookup or connection prints if it fails. */
  #runCommand(machine: Machine, { isLost, hostNetwork, containers: [{ command }] }: Json) {
    if (!command) return undefined;
    const lacksDns =
      this.areIsolated ||
      this.isCutOff(machine) ||
      this.#cluster.partitions.lacksDns(machine) ||
      !this.hasDns() ||
      machine.reconciledConfig.value?.machine.kubelet?.clusterDNS;
    if (command[0] === "nslookup")
      return (lacksDns || isLost) && ";; connection timed out; no servers could be reached";
    const leavesNode = hostNetwork || (!lacksDns && this.hasEgress(machine));
    return (!leavesNode || !this.isOutsideUp) && "nc: timed out";
  }
}
