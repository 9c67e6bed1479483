/**
 * Publishes a run's progress on the Lease kube-system/phoebe-progress, for `phoebe status`. It has
 * an object of its own, so that publishing cannot conflict with renewing the lease. The Pulumi
 * program does not publish, so nothing is published between steps. The progress is only displayed,
 * and never affects a rollout.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { redactValues } from "../../util/redact.ts";
import type { ReadContext } from "../model/context.ts";
import { anyApiServer } from "../observe/kubernetes.ts";
import { hasWork, type RunProgress, stateOf } from "./state.ts";

const collection = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const name = "phoebe-progress";
/** The API path of the progress Lease. */
export const progressPath = `${collection}/${name}`;
/** The annotation that holds the progress as JSON. */
export const progressAnnotation = "phoebe.dev/progress";

const intervalSeconds = 2;
/** A progress report that has not been updated for this long is considered stale. */
export const staleAfterSeconds = 15;
/** The longest that the last report may delay the caller once its work is done. */
const flushSeconds = 0.5;

/** The fields of the progress Lease that are read. */
export interface ProgressLease {
  readonly metadata: {
    readonly resourceVersion?: string;
    readonly annotations?: Record<string, string>;
  };
  readonly spec?: { readonly holderIdentity?: string; readonly renewTime?: string };
}

/** Publishes in the background while `work` runs, and once at its end. Failures are ignored. */
export async function whilePublishing<T>(
  context: ReadContext,
  read: () => RunProgress,
  work: () => Promise<T>,
): Promise<T> {
  // Publish nothing if no work is planned, for example when a running cluster is only adopted.
  if (!hasWork(read())) return work();

  const done = new AbortController();
  const flushed = new AbortController();
  void keepPublishing(context, read, done.signal).then(() => flushed.abort());
  try {
    return await work();
  } finally {
    done.abort();
    await context.clock.sleep(flushSeconds, flushed.signal);
  }
}

async function keepPublishing(context: ReadContext, read: () => RunProgress, done: AbortSignal) {
  let api: KubernetesClient | undefined;
  const publish = async () => {
    // The command has only made checks so far, and the user may still decline it.
    if (read().isTentative) return;
    try {
      api ??= await anyApiServer(context);
      await writeLease(api, read, context.clock.now());
    } catch {
      api = undefined;
    }
  };

  while (!done.aborted) {
    await publish();
    await context.clock.sleep(intervalSeconds, done);
  }
  await publish();
  // Retry the final report once: it may have conflicted with that of a parallel process in this
  // run.
  if (!api) await publish();
}

async function writeLease(api: KubernetesClient, read: () => RunProgress, now: number) {
  const lease = await api.find<ProgressLease>(progressPath);
  const run = redactValues(read());
  // Do not overwrite the progress of another run that is still reporting.
  const { holderIdentity: holder, renewTime = "" } = lease?.spec ?? {};
  const isRecent = Math.abs(now - Date.parse(renewTime) / 1000) < staleAfterSeconds;
  if (holder && holder !== run.id && isRecent) return;

  const state = stateOf(run);
  const body = {
    metadata: {
      name,
      resourceVersion: lease?.metadata.resourceVersion,
      annotations: { [progressAnnotation]: JSON.stringify({ ...run, state, updatedAt: now }) },
    },
    spec: {
      holderIdentity: state === "running" ? run.id : "",
      leaseDurationSeconds: staleAfterSeconds,
      renewTime: new Date(now * 1000).toISOString().replace("Z", "000Z"),
    },
  };
  await api.request(lease ? progressPath : collection, { method: lease ? "PUT" : "POST", body });
}
