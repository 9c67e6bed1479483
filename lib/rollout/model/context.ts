/**
 * The rollout's external dependencies, such as API clients and the clock. They are passed in as a
 * context, so that tests can replace them with a simulation.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { ClusterClock } from "../../clients/kubernetes/cluster-clock.ts";
import type { TalosClient, TalosQueries } from "../../clients/talos/api.ts";
import type { Stop } from "../stop/stop.ts";
import type { ClusterSettings, NodeRef } from "./declared.ts";
import type { ProgressEvent } from "./events.ts";
import type { Allowed } from "./finding.ts";

/** This computer's clock, which measures all waits. */
interface Clock {
  /** Seconds since the Unix epoch. It never goes back. */
  now(): number;
  /** Resolves after the delay, or as soon as the signal is aborted. */
  sleep(seconds: number, signal: AbortSignal): Promise<void>;
}

export interface SnapshotStore {
  newest(): { path: string; label: string; ageSeconds: number } | undefined;
  /** Calls `write` to create a snapshot file, and returns its path. Keeps no file on failure. */
  save(label: string, write: (file: string) => Promise<void>): Promise<string>;
  /**
   * Moves all snapshots to a subfolder that `newest` ignores. Returns the subfolder, or undefined
   * if there were no snapshots.
   */
  archive(): string | undefined;
  /** The nodes' boot IDs from before an unfinished restore, by hostname, if there is one. */
  bootsBeforeRestore(): Readonly<Record<string, string>> | undefined;
}

/**
 * What this computer remembers about a cluster, for the times when the cluster cannot be asked. It
 * only decides how long a run waits (plan/diagnosis/patience.ts).
 */
export interface Memo {
  /** When an unfinished run last disrupted something, in seconds since the Unix epoch. */
  readonly disruptedAt?: number;
  /** The hostnames of the nodes that still did not answer after this run's plan had waited. */
  readonly silent?: readonly string[];
  /** Whether the Kubernetes API was still not ready after this run's plan had waited. */
  readonly lacksApi?: boolean;
  /** What this run has seen working, as `listWorking` returns it. */
  readonly worked?: readonly string[];
}

/** Whether a wait goes on, and the diagnosis to show meanwhile. */
export interface WaitVerdict extends Pick<Stop, "facts" | "remedies"> {
  readonly goesOn: boolean;
}

/** Keeps the memo of one cluster. Its methods never throw. */
export interface MemoStore {
  /** Undefined if no run on this computer has written a memo, or if it cannot be read. */
  read(): Memo | undefined;
  write(memo: Memo): void;
}

/** Identifies the phoebe process that is changing the cluster. */
interface ProcessIdentity {
  /** The display name, such as `ada@laptop`. */
  readonly name: string;
  /** Unique among all processes on all computers. */
  readonly id: string;
  /** Whether the process with that ID has certainly exited. */
  hasExited(id: string): boolean;
}

/** What the user allows for one run. */
export interface Overrides {
  /** The names in `PHOEBE_ALLOW`. `allowedIn` adds those of the stack file. */
  readonly allow: readonly string[];
  /**
   * A CIDR that limits which hosts other than declared nodes are contacted, such as a new cluster
   * endpoint. It keeps a copy of a cluster from contacting the original.
   */
  readonly probeSubnet?: string;
}

/** Lists the overrides (config/overrides.ts) of `phoebe:allow`, and those of `PHOEBE_ALLOW`. */
export const allowedIn = ({ cluster, overrides }: Pick<ReadContext, "cluster" | "overrides">) => [
  ...cluster.allow,
  ...overrides.allow,
];

/** Returns the overrides in the form that `applyOverrides` takes. */
export const overridesIn = (context: Pick<ReadContext, "cluster" | "overrides">): Allowed => ({
  allow: allowedIn(context),
  allowedForRun: context.overrides.allow,
});

/** The clients and settings needed to observe a cluster. Its Talos client is read-only. */
export interface ReadContext {
  readonly cluster: ClusterSettings;
  readonly overrides: Overrides;
  /** All nodes of the stack file. Only a step with an approval knows them. */
  readonly declaredNodes?: readonly NodeRef[];
  readonly talos: TalosQueries;
  /** Returns a client for the API server of the control plane node at this address. */
  kubernetes(address: string): KubernetesClient;
  /** Whether something accepts connections at a URL such as `https://10.0.0.8:6443`. */
  canConnect(url: string): Promise<boolean>;
  readonly snapshots: SnapshotStore;
  readonly memo: MemoStore;
  /**
   * Lets a hopeless wait end early (gates/watch-waits.ts). Each wait with the default timeout calls
   * this once, and then calls the result after each failed attempt, with the stop it would throw.
   */
  readonly watchWait?: () => (stop: Stop) => Promise<WaitVerdict>;
  readonly clock: Clock;
  /**
   * The only clock to compare with a timestamp from the cluster. Read it before the request for
   * that timestamp, so that a slow answer does not count as the time that a program has run.
   */
  readonly clusterClock: Pick<ClusterClock, "now">;
  /** Prints one line of progress. */
  log(line: string): void;
  /** Records progress as data. It neither throws nor waits. */
  report(event: ProgressEvent): void;
  /** Aborted when the process has to exit. */
  readonly signal: AbortSignal;
}

/** The clients and settings needed to change a cluster. */
export interface Context extends ReadContext {
  readonly talos: TalosClient;
  readonly thisProcess: ProcessIdentity;
  /** Shared by the Pulumi program and the steps of one run. Without it, the process is a run. */
  readonly runId?: string;
  /** Renders a minimal config that lets an older, already installed Talos boot for its upgrade. */
  renderForOlderTalos(node: NodeRef, machineConfig: string): Promise<string>;
}

/**
 * Records that nodes or the API may now go away for a while, so that this run and a rerun wait for
 * their full timeout. Call this before the disruptive request, because the process may be killed.
 */
export const rememberDisruption = ({ memo, clock }: ReadContext) =>
  memo.write({ ...memo.read(), lacksApi: false, disruptedAt: clock.now() });
