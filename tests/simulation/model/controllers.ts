/** The controllers of a fake machine that can fail, and what their log says. */
import type { ControllerFailure } from "../../../lib/clients/talos/logs.ts";
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { MachineConfig } from "./machine-config.ts";

/** The controller that writes the files of the control plane's pods. */
export const renderer = "k8s.RenderConfigsStaticPodController";

/** As in Talos, a failed controller does nothing until its restart, which comes later each time. */
export class Controllers {
  /** The last config from which the control plane's pods could be rendered during this boot. */
  renderedPods: MachineConfig | undefined;
  /** Since when the renderer fails at the config. `Infinity` while it does not. */
  cannotRenderSince = Infinity;
  readonly #cluster: Cluster;
  readonly #machine: Machine;
  #log = new Map<string, ControllerFailure>();
  /** The controllers that wait for their restart. */
  #waiting = new Set<string>();

  constructor(cluster: Cluster, machine: Machine) {
    this.#cluster = cluster;
    this.#machine = machine;
  }

  get failures(): ControllerFailure[] {
    return [...this.#log.values()];
  }

  /** Runs the controllers that are not waiting for their restart. */
  reconcile(): void {
    const { reconciledConfig, faults, faultedAt, hasKubeletCertificate } = this.#machine;
    const config = reconciledConfig.value;
    if (!config) {
      this.renderedPods = undefined;
      this.cannotRenderSince = Infinity;
      if (this.#log.size > 0) [this.#log, this.#waiting] = [new Map(), new Set()];
      return;
    }

    const typo = config.cannotRenderPods && 'strict decoding error: unknown field "omitStage"';
    const { now } = this.#cluster.scheduler;
    this.cannotRenderSince = typo ? Math.min(this.cannotRenderSince, now) : Infinity;
    if (config.role === "controlplane" && this.#run(renderer, typo)) this.renderedPods = config;

    // These two are harmless. Healthy nodes log such errors, for example during an API outage.
    const isOutage = hasKubeletCertificate && !this.#cluster.hasApiServer;
    this.#run("k8s.NodeApplyController", isOutage && "error getting node: connection refused");
    const hiccups = faults.has("controllerHiccup") && now - faultedAt < 10;
    this.#run("network.RouteSpecController", hiccups && "netlink receive: file exists");

    const { absentDevice } = this.#machine.volumes;
    const noDevice = "error resolving device path: no such file or directory";
    const error = !!absentDevice && `error processing user disk ${absentDevice}: ${noDevice}`;
    this.#run("block.UserDiskConfigController", error);
  }

  /** Returns whether the controller has run without an error. */
  #run(controller: string, error: string | false): boolean {
    if (this.#waiting.has(controller)) return false;
    if (!error) return true;

    const { scheduler } = this.#cluster;
    const [log, waiting] = [this.#log, this.#waiting];
    const last = log.get(controller);
    const count = last && scheduler.now - (last.restartedAt ?? 0) < 60 ? last.count + 1 : 1;
    const failure = { controller, error, count, failedAt: scheduler.now, runSeconds: 0 };
    log.set(controller, failure);
    waiting.add(controller);

    const delay = Math.min(0.5 * 1.5 ** (count - 1), 60);
    scheduler.after(scheduler.randomBetween(0.5 * delay, 1.5 * delay), () => {
      log.set(controller, { ...failure, restartedAt: scheduler.now });
      waiting.delete(controller);
      this.#cluster.reconcile();
    });
    return false;
  }
}
