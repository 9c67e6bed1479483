/**
 * The Lease kube-system/phoebe, which is a cluster-wide lock. Without it, two runs could both pass
 * the etcd and storage checks, and each take a node down.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { timeoutSecondsOf } from "../../config/health-checks.ts";
import { RetryableError } from "../../util/errors.ts";
import type { Context } from "../model/context.ts";
import type { NodeRef } from "../model/declared.ts";
import { repairScopeOf, skippedGates, skipSteps } from "../model/skips.ts";
import { attempt, orUnknown, sleep, waitFor } from "../model/wait.ts";
import { anyApiServer, withApi } from "../observe/kubernetes.ts";
import { StopError } from "../stop/error.ts";

const collection = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const path = `${collection}/phoebe`;
const descriptionKey = "phoebe.dev/holder";

/** How long the lease outlives its last renewal. */
const durationSeconds = 120;
const renewalIntervalSeconds = 20;

interface Lease {
  readonly metadata: {
    readonly resourceVersion?: string;
    readonly annotations?: Record<string, string>;
  };
  readonly spec: { readonly holderIdentity?: string; readonly renewTime?: string };
}

/** Who holds the lease, for display. */
export interface LeaseHolder {
  /** For example `ada@laptop, working on w1`. */
  readonly holder: string;
  /** Whether the lease has expired, assuming that the computers' clocks agree. */
  readonly isOverdue: boolean;
}

/** Reads who holds the lease. Undefined if it is free. `now` is in seconds since the Unix epoch. */
export async function readLeaseHolder(
  api: KubernetesClient,
  now: number,
): Promise<LeaseHolder | undefined> {
  const lease = await api.find<Lease>(path);
  if (!lease?.spec.holderIdentity) return undefined;
  const isRecent = now - Date.parse(lease.spec.renewTime ?? "") / 1000 < durationSeconds;
  const holder = lease.metadata.annotations?.[descriptionKey] ?? lease.spec.holderIdentity;
  return { holder, isOverdue: !isRecent };
}

/**
 * Holds the lease during work that also has to run on a broken cluster. It goes ahead without the
 * lease if the API keeps failing, and does not queue behind another run.
 *
 * @param work - Should call `recheckLease` before it disrupts nodes.
 * @throws {StopError} If a live run holds the lease.
 */
export async function withLeaseIfAvailable<T>(
  context: Context,
  workingOn: string,
  work: (recheckLease: () => Promise<void>) => Promise<T>,
): Promise<T> {
  const isSkippedFor = (node: NodeRef) =>
    skippedGates(context.overrides.allow, repairScopeOf(node)).includes("lease");
  if (context.cluster.controlPlane.some(isSkippedFor))
    context.log("skipping the lease gate, as PHOEBE_ALLOW says");
  else if (await acquireIfAvailable(context, workingOn)) {
    const releaseLease = keepLease(context);
    return work(() => assertLeaseNotTaken(context)).finally(releaseLease);
  }
  return work(async () => {});
}

/**
 * Keeps renewing the acquired lease. Call `renewLease` right before each disruption.
 *
 * @returns A function that releases the lease.
 */
export function keepLease(context: Context): () => Promise<void> {
  const done = new AbortController();
  const renewing = keepRenewing(context, done.signal);
  return async () => {
    done.abort();
    await renewing;
    await release(context);
  };
}

/**
 * Returns a function that takes each successive read of the lease, and says whether it has expired.
 * Clocks may differ between computers, so a lease expires once it has been seen unchanged for its
 * duration.
 */
function trackExpiry({ clock }: Context): (lease: Lease | undefined) => boolean {
  let seen = { version: "", at: 0, unchangedSeconds: 0 };
  return (lease) => {
    const version = lease?.metadata.resourceVersion ?? "";
    // Cap the time between two reads. A longer gap is an API outage, during which the holder cannot
    // renew. The holder may be rebooting the only API server.
    const elapsed = Math.min(clock.now() - seen.at, renewalIntervalSeconds);
    const unchangedSeconds = version === seen.version ? seen.unchangedSeconds + elapsed : 0;
    seen = { version, at: clock.now(), unchangedSeconds };
    return unchangedSeconds >= durationSeconds;
  };
}

/**
 * Waits until the lease is free, and takes it. Call `keepLease` next.
 *
 * @throws {TimeoutError} If another run keeps the lease, or the API does not answer.
 */
export async function acquireLease(context: Context, workingOn: string): Promise<void> {
  const { cluster } = context;
  const hasExpired = trackExpiry(context);

  /** Tries to take the lease. Returns undefined on success, and otherwise the current holder. */
  const tryAcquire = async (api: KubernetesClient): Promise<string | undefined> => {
    const lease = await api.find<Lease>(path);
    const holder = otherHolderOf(context, lease);
    if (holder && !hasExpired(lease)) return holder;

    await claim(context, api, lease, workingOn);
    return undefined;
  };

  // The longest that another run should need for one node.
  const timeoutSeconds =
    durationSeconds +
    cluster.storageTimeoutSeconds +
    timeoutSecondsOf(cluster.healthChecks ?? []) +
    cluster.drainTimeoutSeconds +
    4 * cluster.nodeTimeoutSeconds;
  const check = async () => {
    const holder = await withApi(context, tryAcquire);
    if (holder) throw new RetryableError(`it is held by ${holder}`);
  };
  await waitFor(context, "the lease", check, { timeoutSeconds, code: "lease-held" });
}

/** Takes a free or abandoned lease. Returns false if the API keeps failing. */
async function acquireIfAvailable(context: Context, workingOn: string): Promise<boolean> {
  const tryAcquire = async () => {
    const api = await anyApiServer(context);
    const lease = await api.find<Lease>(path);
    if (lease) await assertAbandoned(context, lease);
    await claim(context, api, lease, workingOn);
  };

  for (let retries = 3; ; retries--) {
    const error = await attempt(tryAcquire());
    if (!error) return true;
    if (retries === 0) {
      context.log(`continuing without the lease: ${error.message}`);
      return false;
    }
    await sleep(context, 5);
  }
}

/**
 * Waits until another run's lease has expired.
 *
 * @throws {StopError} As soon as the lease changes, which shows that a run is alive.
 */
async function assertAbandoned(context: Context, lease: Lease): Promise<void> {
  const holder = otherHolderOf(context, lease);
  if (!holder) return;

  const hasExpired = trackExpiry(context);
  const scope = repairScopeOf(context.cluster.controlPlane[0] as NodeRef);
  const check = async () => {
    const current = await (await anyApiServer(context)).find<Lease>(path);
    if (current?.metadata.resourceVersion !== lease.metadata.resourceVersion) {
      throw new StopError({ code: "other-run", facts: [`the lease is held by ${holder}`] });
    }
    if (!hasExpired(current)) throw new RetryableError(`it is held by ${holder}`);
  };
  await waitFor(context, "the lease", check, {
    timeoutSeconds: durationSeconds + context.cluster.nodeTimeoutSeconds,
    code: "lease-held",
    steps: () => skipSteps(context.overrides.allow, scope, ["lease"]),
  });
}

/**
 * Describes the lease's holder. Undefined if there is none, or it is this process or has exited.
 */
function otherHolderOf({ thisProcess }: Context, lease: Lease | undefined): string | undefined {
  const holder = lease?.spec.holderIdentity;
  if (!holder || holder === thisProcess.id || thisProcess.hasExited(holder)) return undefined;
  return lease.metadata.annotations?.[descriptionKey] ?? holder;
}

/** Makes this process the holder. Fails if the lease has changed since it was read. */
async function claim(
  context: Context,
  api: KubernetesClient,
  lease: Lease | undefined,
  workingOn: string,
): Promise<void> {
  const { thisProcess } = context;
  const annotations = { [descriptionKey]: `${thisProcess.name}, working on ${workingOn}` };
  const { resourceVersion } = lease?.metadata ?? {};
  const body = leaseBody(context, { resourceVersion, annotations }, thisProcess.id);
  await api.request(lease ? path : collection, { method: lease ? "PUT" : "POST", body });
}

/**
 * Builds the Lease object to write. `metadata` carries the `resourceVersion` that was read, so the
 * API server rejects the write if another process has written in between.
 */
function leaseBody({ clock }: Context, metadata: Lease["metadata"], holderIdentity: string) {
  // Kubernetes's MicroTime needs six decimal places.
  const renewTime = new Date(clock.now() * 1000).toISOString().replace("Z", "000Z");
  return {
    metadata: { ...metadata, name: "phoebe" },
    spec: { holderIdentity, leaseDurationSeconds: durationSeconds, renewTime },
  };
}

/**
 * Extends the lease, which also confirms that this process still holds it.
 *
 * @throws {StopError} If another run has taken the lease.
 * @throws {RetryableError} If the API does not answer.
 */
export async function renewLease(context: Context): Promise<void> {
  const api = await anyApiServer(context);
  const lease = await api.find<Lease>(path);
  if (lease?.spec.holderIdentity !== context.thisProcess.id) {
    throw new StopError({ code: "other-run", facts: ["it has taken the lease"] });
  }
  await api.request(path, {
    method: "PUT",
    body: leaseBody(context, lease.metadata, context.thisProcess.id),
  });
}

async function keepRenewing(context: Context, done: AbortSignal): Promise<void> {
  for (;;) {
    await context.clock.sleep(renewalIntervalSeconds, done);
    if (done.aborted || context.signal.aborted) return;
    // Ignore failures: the API may be down while a node reboots. If another run takes the lease,
    // the renewal before the next disruption detects that.
    await renewLease(context).catch(() => {});
  }
}

/** Releases the lease. If no API server answers, the lease expires by itself. */
async function release(context: Context): Promise<void> {
  const releaseThrough = async (api: KubernetesClient) => {
    const options = { isCleanup: true, timeout: 3000 };
    const { metadata, spec } = await api.request<Lease>(path, options);
    if (spec.holderIdentity !== context.thisProcess.id) return true;
    await api.request(path, { ...options, method: "PUT", body: leaseBody(context, metadata, "") });
    return true;
  };
  for (const { address } of context.cluster.controlPlane) {
    if (await orUnknown(releaseThrough(context.kubernetes(address)))) return;
  }
}

/**
 * Like `renewLease`, but tolerates an unavailable API. A rollback needs this, because the bad
 * config may have stopped the only API server.
 */
export async function assertLeaseNotTaken(context: Context): Promise<void> {
  await orUnknown(renewLease(context));
}
