/**
 * Sends the same read to several nodes in one talosctl process, because starting one costs more
 * than most requests. It is only a shortcut: a node that the combined call leaves in any doubt is
 * asked alone, so every error comes from a call to the node that it is about.
 *
 * talosctl's errors cannot be attributed instead. In 1.14, `get` prints nothing if one node is down,
 * and in 1.13, `service` only warns of it.
 */
import { setTimeout as delay } from "node:timers/promises";
import pMap from "p-map";
import type { Arguments } from "../arguments.ts";
import type { Probe } from "./api.ts";

/** Returns one node's part of an output, in the same format. Empty if it has none. */
export type Selector = (output: string, address: string) => string;

/** The requests that a {@link ReadBatcher} makes. */
interface Transport {
  probe(address: string): Promise<Probe>;
  call(
    addresses: string | readonly string[],
    args: Arguments,
    options?: { through: string; timeout: number },
  ): Promise<string>;
}

/** One command, and the nodes that are waiting for its output. */
interface Read {
  readonly args: Arguments;
  readonly select: Selector;
  readonly answers: Map<string, PromiseWithResolvers<string>>;
}

/** The longest that a node which is down delays the others. */
const handshakeMs = 500;
/** The longest that a node which accepts connections, but does not answer, delays the others. */
const timeoutSeconds = 5;
/** How long a command is not combined after that has failed, so that a wait pays for it rarely. */
const pauseMs = 60_000;

/** Combines the reads that are requested in one turn of the event loop. */
export class ReadBatcher {
  readonly #transport: Transport;
  readonly #controlPlane: readonly string[];
  readonly #pausedUntil = new Map<string, number>();
  #reads = new Map<string, Read>();

  /** @param controlPlane - The addresses of the nodes that can forward requests. Workers cannot. */
  constructor(transport: Transport, controlPlane: readonly string[]) {
    this.#transport = transport;
    this.#controlPlane = controlPlane;
  }

  /** Returns what talosctl prints for one node. `args` must change nothing. */
  read(address: string, args: Arguments, select: Selector): Promise<string> {
    if (this.#reads.size === 0) setImmediate(() => void this.#flush());
    const read: Read = this.#reads.get(args.join()) ?? { args, select, answers: new Map() };
    const answer = read.answers.get(address) ?? Promise.withResolvers<string>();
    this.#reads.set(args.join(), read);
    read.answers.set(address, answer);
    return answer.promise;
  }

  async #flush(): Promise<void> {
    const reads = [...this.#reads.values()];
    this.#reads = new Map();
    const shared = reads.filter(
      ({ args, answers }) =>
        answers.size > 1 && performance.now() >= (this.#pausedUntil.get(args.join()) ?? 0),
    );
    for (const read of reads) if (!shared.includes(read)) this.#askAlone(read, read.answers.keys());
    if (shared.length === 0) return;

    const reachable = await this.#findReachable(
      shared.flatMap(({ answers }) => [...answers.keys()]),
    );
    const through = this.#controlPlane.find((address) => reachable.has(address));
    for (const read of shared) {
      const all = [...read.answers.keys()];
      const together = through ? all.filter((address) => reachable.has(address)) : [];
      this.#askAlone(
        read,
        all.filter((address) => !together.includes(address)),
      );
      if (through && together.length > 1) void this.#askTogether(read, together, through);
      else this.#askAlone(read, together);
    }
  }

  /**
   * Returns the nodes that this computer reaches itself, with the cluster's certificate. Otherwise
   * a forwarded answer would hide that a firewall or a route has cut a node off.
   */
  async #findReachable(addresses: readonly string[]): Promise<Set<string>> {
    const reachable = new Set<string>();
    const probes = [...new Set([...this.#controlPlane, ...addresses])].map(async (address) => {
      if ((await this.#transport.probe(address)) === "trusted") reachable.add(address);
    });
    await Promise.race([Promise.allSettled(probes), delay(handshakeMs, undefined, { ref: false })]);
    return new Set(reachable);
  }

  async #askTogether(read: Read, addresses: readonly string[], through: string): Promise<void> {
    const { args, select, answers } = read;
    const unanswered = new Set(addresses);
    try {
      const output = await this.#transport.call(addresses, args, {
        through,
        timeout: timeoutSeconds,
      });
      for (const address of addresses) {
        const part = select(output, address);
        if (part === "") continue;
        answers.get(address)?.resolve(part);
        unanswered.delete(address);
      }
    } catch {
      this.#pausedUntil.set(args.join(), performance.now() + pauseMs);
    }
    this.#askAlone(read, unanswered);
  }

  #askAlone({ args, answers }: Read, addresses: Iterable<string>): void {
    const ask = (address: string) => {
      const answer = answers.get(address);
      return this.#transport.call(address, args).then(answer?.resolve, answer?.reject);
    };
    void pMap(addresses, ask, { concurrency: 8 });
  }
}
