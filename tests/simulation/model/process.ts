/**
 * Simulates one process of phoebe: the Pulumi program, a CLI command, or a step. Its requests take
 * virtual time.
 */

import type { Context, Overrides } from "../../../lib/rollout/model/context.ts";
import type { Declared } from "../../../lib/rollout/model/declared.ts";
import type { Plan } from "../../../lib/rollout/model/plan.ts";
import { ClientError } from "../../../lib/util/errors.ts";
import type { Cluster } from "./cluster.ts";

/** What the processes of one `pulumi up`, preview or `remove-node` share. */
export interface Run {
  /** The name of the simulated user who started the run. Each user has a separate computer. */
  readonly operator: string;
  readonly startedAt: number;
  readonly declared: Declared;
  readonly overrides: Overrides;
  /** The hostname whose removal the user has confirmed. */
  confirmedRemoval?: string;
  /** The command whose wipes the user has confirmed. */
  confirmedWipe?: "restore" | "reset";
  /** The data that the user has agreed to lose, as `<hostname>:<path or partition>`. */
  namedData?: readonly string[];
  /** When the user confirmed the prompt. */
  confirmedAt?: number;
  /** When the step that takes the first etcd snapshot began. */
  backupStartedAt?: number;
  /** The run is `phoebe restore`, which reboots workers without a drain. */
  isRestore?: boolean;
  /** The restore has the option `--replace`. */
  mayReplace?: boolean;
  /** The names of the steps that Pulumi's state had when the run began. */
  readonly recordedSteps: ReadonlySet<string>;
  /** Whether the run began before etcd was bootstrapped. */
  readonly isBringUp: boolean;
  /** In `pulumi up`, the update's plan. */
  plan?: Plan;
  /** In `pulumi up`, the text of the update's plan. */
  planLines?: readonly string[];
  /** In `pulumi up`, the text of the preview that the user has confirmed. */
  previewLines?: readonly string[];
  readonly log: string[];
  /** The requests that changed a machine or evicted pods, such as `reboot c1`. */
  readonly changes: string[];
  onEvent?: Context["report"];
  onCall(moment: "before" | "after", call: string, mutates: boolean): void;
}

/** Thrown by a fake API whose server does not answer. The client gives up after some seconds. */
export const noAnswer = new ClientError("unavailable", "no answer in time");

/** A simulated process. Once it is killed, its pending calls and sleeps never settle. */
export class Process {
  readonly id: string;
  /** `plan`, `remove-node` or the name of a step. */
  readonly name: string;
  readonly run: Run;
  readonly startedAt: number;
  exitedAt: number | undefined;
  hasSucceeded = false;
  /** Whether it has reported an upgrade whose node has not begun to reboot. */
  isUpgrading = false;
  /** Whether an API server has failed to serve one of its requests. */
  hasMissedApi = false;
  /** When it last read the health of storage. */
  storageCheckedAt: number | undefined;
  /** Its last reading of a machine's active config. */
  lastConfigRead: { address: string; text: string | undefined; at: number } | undefined;
  readonly #cluster: Cluster;
  readonly #killed = Promise.withResolvers<"killed">();

  constructor(cluster: Cluster, run: Run, name: string) {
    this.#cluster = cluster;
    this.id = `${run.operator}/${cluster.nextId()}`;
    this.name = name;
    this.run = run;
    this.startedAt = cluster.scheduler.now;
    if (name === "backup") run.backupStartedAt = this.startedAt;
  }

  /** Runs until `work` settles or the process is killed. Nothing of it runs after that. */
  execute<T>(work: Promise<T>): Promise<T | "killed"> {
    return Promise.race([work, this.#killed.promise]).finally(() => this.kill());
  }

  kill(): void {
    this.exitedAt ??= this.#cluster.scheduler.now;
    this.#killed.resolve("killed");
  }

  trace(text: string): void {
    this.#cluster.trace(`[${this.run.operator} ${this.name}] ${text}`);
  }

  sleep(seconds: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      if (signal?.aborted) return resolve();
      const wake = () => {
        timer.action = undefined;
        signal?.removeEventListener("abort", wake);
        if (!this.exitedAt) resolve();
      };
      const timer = this.#cluster.scheduler.after(seconds, wake);
      signal?.addEventListener("abort", wake);
    });
  }

  /** Sends a request. `handle` runs when it arrives, so anything can happen between two calls. */
  call<T>(call: string, handle: () => T, mutates = false): Promise<T> {
    const { scheduler, requestSeconds } = this.#cluster;
    return new Promise((resolve, reject) => {
      const fail = (error: unknown) => {
        if (mutates) this.trace(`  failed: ${(error as Error).message}`);
        if (error === noAnswer) void this.sleep(2).then(() => reject(error));
        else if (!this.exitedAt) reject(error);
      };
      scheduler.after(requestSeconds ?? scheduler.randomBetween(0.01, 0.2), () => {
        if (this.exitedAt) return;
        try {
          const answer = this.#deliver(call, handle, mutates);
          const seconds = mutates ? 0 : this.#cluster.answerSecondsOf(call);
          if (seconds > 0) void this.sleep(seconds).then(() => resolve(answer));
          else if (!this.exitedAt) resolve(answer);
        } catch (error) {
          fail(error);
        }
      });
    });
  }

  #deliver<T>(call: string, handle: () => T, mutates: boolean): T {
    const { scheduler, faults } = this.#cluster;
    this.run.onCall("before", call, mutates);
    if (mutates) this.trace(`> ${call}`);
    // A flaky network loses the request if the roll is below 1, or the response if it is below 2.
    const roll = faults.has("flakyNetwork")
      ? scheduler.randomBetween(0, mutates ? 10 : 100)
      : Infinity;
    if (this.exitedAt || roll < 1) throw noAnswer;

    const answer = handle();
    this.run.onCall("after", call, mutates);
    if (roll < 2) throw noAnswer;
    return answer;
  }
}

/** The names that a run allows, in the stack file and in `PHOEBE_ALLOW`. */
export const namesIn = ({ declared, overrides }: Run) => [
  ...declared.cluster.allow,
  ...overrides.allow,
];
