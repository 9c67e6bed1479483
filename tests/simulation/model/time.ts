/**
 * A fake machine's clock. In each boot, the kubelet and etcd wait until it has been set once.
 *
 * @see `SyncController` in Talos's internal/app/machined/pkg/controllers/time/sync.go
 */

import type { Cluster } from "./cluster.ts";
import type { Machine } from "./machine.ts";
import { deadServer, type Json } from "./machine-config.ts";

export class Time {
  /** The time servers that do not answer this machine. */
  readonly deadServers = new Set([deadServer]);
  /** Whether this boot still waits for the time. */
  isAwaited = false;
  /** Since when none of its servers has answered. */
  #failsSince = Infinity;

  readonly #cluster: Cluster;
  readonly #machine: Machine;

  constructor(cluster: Cluster, machine: Machine) {
    this.#cluster = cluster;
    this.#machine = machine;
  }

  get #settings(): { servers?: string[]; disabled?: boolean; bootTimeout?: string } {
    return this.#machine.active?.machine.time ?? {};
  }

  get #timeoutSeconds(): number {
    return Number.parseInt(this.#settings.bootTimeout ?? "", 10) || Infinity;
  }

  /** The error of a query, unless one of the servers answers. */
  get error(): string | undefined {
    const { servers = ["time.cloudflare.com"] } = this.#settings;
    const isDead = servers.every((server) => this.deadServers.has(server));
    return isDead ? `error querying NTP server "${servers[0]}": i/o timeout` : undefined;
  }

  /**
   * Whether the machine works, but a boot with these settings would wait for the servers that have
   * been silent for half a minute. A later failure may have followed phoebe's last query.
   */
  isKnownToHang(next: Json = {}): boolean {
    const waits = !next.disabled && !Number.parseInt(next.bootTimeout ?? "", 10);
    const isKnown = this.error !== undefined && this.#cluster.scheduler.now - this.#failsSince > 30;
    const keepsServers = String(next.servers) === String(this.#settings.servers);
    return !this.isAwaited && waits && isKnown && keepsServers;
  }

  boot(): void {
    this.isAwaited = this.#machine.active !== undefined;
    const seconds = this.#timeoutSeconds;
    if (seconds < Infinity) this.#cluster.scheduler.after(seconds + 1, this.#cluster.reconcile);
  }

  reconcile(): void {
    const { now } = this.#cluster.scheduler;
    this.#failsSince = this.error ? Math.min(this.#failsSince, now) : Infinity;
    if (!this.isAwaited) return;
    const hasTimedOut = now >= this.#machine.bootedAt + this.#timeoutSeconds;
    this.isAwaited = !(this.error === undefined || this.#settings.disabled || hasTimedOut);
  }
}
