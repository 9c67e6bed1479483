/**
 * A cluster-wide lock, stored in the Lease kube-system/phoebe. Without it, two runs could both pass
 * the etcd and storage checks, and each take a node down.
 */
import { RetryableError } from "../clients/errors.ts";
import type { KubernetesClient } from "../clients/kubernetes.ts";
import type { Context } from "./context.ts";
import { anyApiServer, withApi } from "./kubernetes.ts";
import { orUnknown, RolloutError, runbook, waitFor } from "./wait.ts";

const collection = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const path = `${collection}/phoebe`;
const descriptionKey = "phoebe.dev/holder";

/** How long the lease outlives its last renewal. */
const durationSeconds = 120;

interface Lease {
  readonly metadata: {
    readonly resourceVersion?: string;
    readonly annotations?: Record<string, string>;
  };
  readonly spec: { readonly holderIdentity?: string };
}

/** Runs `work` while holding the lease. Call `renewLease` right before each disruption. */
export async function withLease<T>(
  context: Context,
  subject: string,
  work: () => Promise<T>,
): Promise<T> {
  await acquire(context, subject);
  const done = new AbortController();
  const renewing = keepRenewing(context, done.signal);
  try {
    return await work();
  } finally {
    done.abort();
    await renewing;
    await release(context);
  }
}

async function acquire(context: Context, subject: string): Promise<void> {
  const { clock, operator, cluster, overrides } = context;
  const annotations = { [descriptionKey]: `${operator.name}, working on ${subject}` };
  // Clocks may differ, so expiry is measured by how long the lease is seen unchanged.
  let seen = { version: "", since: 0 };

  /** Tries to take the lease. Returns undefined on success, and otherwise the current holder. */
  const tryAcquire = async (api: KubernetesClient): Promise<string | undefined> => {
    const lease = await api.find<Lease>(path);
    const { resourceVersion } = lease?.metadata ?? {};
    if (seen.version !== resourceVersion)
      seen = { version: resourceVersion ?? "", since: clock.now() };

    const holder = lease?.spec.holderIdentity;
    const isHeld = holder && holder !== operator.id && !operator.hasExited(holder);
    if (isHeld && clock.now() - seen.since < durationSeconds)
      return lease.metadata.annotations?.[descriptionKey] ?? holder;

    const body = leaseBody(context, { resourceVersion, annotations }, operator.id);
    await api.request(lease ? path : collection, { method: lease ? "PUT" : "POST", body });
    return undefined;
  };

  // The longest that another run should need for one node.
  const timeoutSeconds =
    durationSeconds +
    overrides.storageTimeoutSeconds +
    cluster.drainTimeoutSeconds +
    4 * cluster.nodeTimeoutSeconds;
  const check = async () => {
    const holder = await withApi(context, tryAcquire);
    if (holder) throw new RetryableError(`it is held by ${holder}`);
  };
  await waitFor(context, "the lease", check, { timeoutSeconds, helpTopic: "lease" });
}

/**
 * Builds the Lease object to write. `metadata` carries the `resourceVersion` that was read, so the
 * API server rejects the write if another process has written in between.
 */
function leaseBody({ clock }: Context, metadata: Lease["metadata"], holderIdentity: string) {
  const renewTime = new Date(clock.now() * 1000).toISOString().replace("Z", "000Z");
  return {
    metadata: { ...metadata, name: "phoebe" },
    spec: { holderIdentity, leaseDurationSeconds: durationSeconds, renewTime },
  };
}

/**
 * Extends the lease, which also confirms that this process still holds it.
 *
 * @throws {RolloutError} If another run has taken the lease.
 * @throws {RetryableError} If the API does not answer.
 */
export async function renewLease(context: Context): Promise<void> {
  const api = await anyApiServer(context);
  const lease = await api.find<Lease>(path);
  if (lease?.spec.holderIdentity !== context.operator.id) {
    throw new RolloutError(
      "Another run has taken the lease. Run pulumi up again when it has finished. See " +
        `${runbook.lease}.`,
    );
  }
  await api.request(path, {
    method: "PUT",
    body: leaseBody(context, lease.metadata, context.operator.id),
  });
}

async function keepRenewing(context: Context, done: AbortSignal): Promise<void> {
  for (;;) {
    await context.clock.sleep(durationSeconds / 6, done);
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
    if (spec.holderIdentity !== context.operator.id) return true;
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
  if (!context.overrides.skipGates.includes("lease")) await orUnknown(renewLease(context));
}
