/**
 * The system extensions, kernel modules and PCI devices of a fake machine, as on Talos 1.14.1:
 *
 * - A service starts once what it depends on is there, and again when its document changes or goes.
 * - A boot ends when every service has run once. Otherwise it fails after 70 minutes, and an upgrade
 *   then falls back.
 * - udev loads some drivers before Talos reads its config. No module is ever unloaded.
 */

import type { BoundDevice, Service } from "../../../lib/clients/talos/api.ts";
import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import type { Json } from "./machine-config.ts";
import { extensionsOf } from "./schematics.ts";
import { timestamp } from "./storage.ts";

/** Returns a service's document. With `EXITS_AFTER=60`, the service has a bad key. */
export const serviceDocument = (name: string, ...environment: string[]) => ({
  apiVersion: "v1alpha1",
  kind: "ExtensionServiceConfig",
  name,
  environment,
});

/** Returns the document that loads a kernel module. */
export const moduleDocument = (name: string, ...parameters: string[]) => ({
  apiVersion: "v1alpha1",
  kind: "KernelModuleConfig",
  name,
  ...(parameters.length > 0 && { parameters }),
});

/** By extension: its service, and the module that the service waits for instead of a document. */
const servicesByExtension: Record<string, { name: string; module?: string }> = {
  "nut-client": { name: "nut-client" },
  tailscale: { name: "tailscale" },
  "nvidia-container-toolkit-lts": { name: "nvidia-persistenced", module: "nvidia" },
  zfs: { name: "zfs-service", module: "zfs" },
};

/** The maker of a graphics card. */
export type Card = "amd" | "intel" | "nvidia";

/** The drivers of graphics cards. NVIDIA's is on a blacklist, so udev does not load it. */
const drivers: Record<string, { card: Card; resource: string }> = {
  amdgpu: { card: "amd", resource: "amd.com/gpu" },
  i915: { card: "intel", resource: "gpu.intel.com/i915" },
  xe: { card: "intel", resource: "gpu.intel.com/xe" },
  nvidia: { card: "nvidia", resource: "nvidia.com/gpu" },
};

const extensionModules = /^(nvidia|drbd|zfs|amdgpu|i915|xe)/;
const restartSeconds = 5;
const bootTimeoutSeconds = 70 * 60;

/** What a machine's extensions do. Its `modules` and `started` hold their state. */
export class Extensions {
  /** The image that Talos goes back to if the boot of an upgrade fails. */
  fallback: Machine["image"] | undefined;
  /** How many boots have failed after 70 minutes. */
  bootTimeouts = 0;
  /** Whether the previous boot had not ended either. */
  wasHeldBefore = false;
  readonly #cluster: Cluster;
  readonly #machine: Machine;
  #names: string[] = [];
  #services: { name: string; module?: string }[] = [];
  #hasBooted = true;

  constructor(cluster: Cluster, machine: Machine) {
    this.#cluster = cluster;
    this.#machine = machine;
  }

  /** Whether its boot waits for an extension's service. */
  get holdsBoot(): boolean {
    return this.#machine.runsServices && !this.#hasBooted;
  }

  /** The driver that works with the machine's graphics card. */
  get driver(): string | undefined {
    const { card, modules, driverFails } = this.#machine;
    if (driverFails?.(this.#machine)) return undefined;
    return Object.keys(drivers).find((name) => drivers[name]?.card === card && modules.has(name));
  }

  get boundDevices(): BoundDevice[] {
    const { driver } = this;
    const network = { id: "8086:125c", name: "Ethernet Controller I226-V", driver: "igc" };
    const name = `${this.#machine.card} GPU`;
    return driver ? [network, { id: "1234:0001", name, driver }] : [network];
  }

  /** Why each declared module that is not loaded has failed. */
  get moduleErrors(): Record<string, string> {
    const failed = this.#declaredModules.filter(({ name }) => !this.#machine.modules.has(name));
    return Object.fromEntries(failed.map(({ name }) => [name, this.#loadErrorOf(name) ?? ""]));
  }

  get services(): Service[] {
    return this.#services.map(({ name: id, module }) => {
      const service = { name: `ext-${id}`, state: "Waiting", healthy: false };
      if (
        this.#machine.stage === "rebooting" &&
        this.#machine.shutdownSeconds > 0 &&
        module === "zfs"
      )
        return { ...service, state: "Stopping" };
      if (this.#runOf(id).since !== undefined) return { ...service, state: "Running" };
      const awaited = module ? `file "/sys/module/${module}" to exist` : "extension service config";
      const lastEvent = this.#machine.started.has(id)
        ? `Error running Containerd(ext-${id}), going to restart forever: exit code 1`
        : `Waiting for ${awaited}`;
      return { ...service, lastEvent };
    });
  }

  /** When each running service has started. */
  get starts(): Record<string, string> {
    const entries = this.#services.flatMap(({ name }) => {
      const { since } = this.#runOf(name);
      return since === undefined ? [] : [[`ext-${name}`, timestamp(since)]];
    });
    return Object.fromEntries(entries);
  }

  get exits(): Record<string, number[]> {
    const names = [...this.#machine.started.keys()];
    return Object.fromEntries(names.map((name) => [`ext-${name}`, this.#runOf(name).exits]));
  }

  /** What /sys/module shows. The default of every parameter is -1, or a path for a helper. */
  parameterOf(module: string, name: string): string | undefined {
    const { modules, kernelArguments } = this.#machine;
    const parameters = modules.get(module);
    const given = [...kernelArguments, ...(parameters ?? []).map((each) => `${module}.${each}`)];
    const value = given.findLast((each) => each.startsWith(`${module}.${name}=`))?.split("=")[1];
    return parameters && `${value ?? (name.endsWith("helper") ? "/sbin/helper" : -1)}\n`;
  }

  /** Call it at each boot, once the machine has its image. */
  boot(): void {
    const machine = this.#machine;
    const { boots } = machine;
    this.wasHeldBefore = !this.#hasBooted;
    this.#names = extensionsOf(machine.image.schematicId);
    this.#services = this.#names.flatMap((name) => servicesByExtension[name] ?? []);
    this.#hasBooted = this.#services.length === 0;
    machine.started = new Map();
    const byUdev = this.#names.filter(
      (name) => machine.card && drivers[name]?.card === machine.card,
    );
    machine.modules = new Map(byUdev.map((name) => [name, []]));
    if (this.#hasBooted) return;
    this.#cluster.scheduler.after(bootTimeoutSeconds, () => {
      if (machine.boots !== boots || !this.holdsBoot) return;
      this.bootTimeouts++;
      machine.installed = this.fallback ?? machine.installed;
      this.fallback = undefined;
      machine.powerCycle();
    });
  }

  reconcile(): void {
    const machine = this.#machine;
    if (!machine.runsServices) return;
    for (const { name, parameters = [] } of this.#declaredModules)
      if (!machine.modules.has(name) && !this.#loadErrorOf(name))
        machine.modules.set(name, parameters);
    for (const service of this.#services) this.#reconcileService(service);
    this.#hasBooted ||= this.#services.every(({ name }) => machine.started.has(name));
    if (this.#hasBooted && machine.isHealthy && machine.image !== this.fallback)
      this.fallback = undefined;
    if (machine.card) this.#offerResources();
  }

  #reconcileService({ name, module }: { name: string; module?: string }): void {
    const { active, started, modules } = this.#machine;
    const document = active?.ofKind("ExtensionServiceConfig").find((each) => each.name === name);
    const config = JSON.stringify(document ?? "");
    if (started.get(name)?.config !== config) started.delete(name);
    const canStart = module ? modules.has(module) : document !== undefined;
    if (canStart && !started.has(name))
      started.set(name, { config, at: this.#cluster.scheduler.now });
  }

  /** A kubelet keeps the name of a resource whose plugin has gone, with the count zero. */
  #offerResources(): void {
    const { hostname, hasPlugin } = this.#machine;
    const offered = this.#cluster.nodes.get(hostname)?.status.allocatable;
    for (const [driver, { resource }] of offered ? Object.entries(drivers) : []) {
      const count = hasPlugin && driver === this.driver ? "1" : offered[resource] && "0";
      if (count !== offered[resource])
        this.#cluster.patchNode(hostname, { status: { allocatable: { [resource]: count } } });
    }
  }

  get #declaredModules(): Json[] {
    const config = this.#machine.reconciledConfig.value;
    return config
      ? [...(config.machine.kernel?.modules ?? []), ...config.ofKind("KernelModuleConfig")]
      : [];
  }

  #loadErrorOf(name: string): string | undefined {
    const [provided] = extensionModules.exec(name) ?? [];
    const provides = (extension: string) =>
      provided === "nvidia" ? /kmod-nvidia|nvidia-open/.test(extension) : extension === provided;
    if (name === "unknown" || (provided && !this.#names.some(provides))) return "module not found";
    const lacksCard = provided === "nvidia" && this.#machine.card !== "nvidia";
    return lacksCard ? "load nvidia failed: no such device" : undefined;
  }

  /** Returns since when a service runs, unless it is between two runs, and its last exits. */
  #runOf(name: string): { since?: number; exits: number[] } {
    const { config, at } = this.#machine.started.get(name) ?? {};
    if (at === undefined) return { exits: [] };
    const lifetime = Number(/EXITS_AFTER=([\d.]+)/.exec(config ?? "")?.[1]);
    if (!lifetime) return { since: at, exits: [] };
    const { now } = this.#cluster.scheduler;
    const period = lifetime + restartSeconds;
    const since = now - ((now - at) % period);
    const exits = Array.from(
      { length: 30 },
      (_, index) => since + lifetime - (29 - index) * period,
    );
    return {
      ...(now - since < lifetime && { since }),
      exits: exits.filter((time) => time > at && time <= now),
    };
  }
}
