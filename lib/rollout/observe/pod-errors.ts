/**
 * Quotes why the pods of a release or of the CNI do not start, from their statuses and events. Logs
 * are not read, because they could contain app secrets that phoebe does not know to redact.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Metadata, Pod } from "../../clients/kubernetes/types.ts";
import { truncate } from "../../util/redact.ts";
import { describePod, ownerOf } from "../health/workloads.ts";
import { containersOf, isPodReady } from "../model/pods.ts";
import { orUnknown } from "../model/wait.ts";

type Reader = Pick<KubernetesClient, "get">;

/** A Deployment, StatefulSet, DaemonSet or Job. */
interface WorkloadRef {
  readonly kind: string;
  readonly metadata: Pick<Metadata, "name" | "namespace">;
}

const maxPods = 3;
const maxLineLength = 600;

const listOrNone = async <T>(api: Reader, path: string) =>
  (await orUnknown(api.get<{ items: T[] }>(path)))?.items ?? [];

/** Returns one line for each of these workloads that has a pod that is not ready. */
export async function explainWorkloads(
  api: Reader,
  workloads: readonly WorkloadRef[],
): Promise<string[]> {
  const owners = workloads.map(({ kind, metadata: m }) => `${kind}/${m.namespace}/${m.name}`);
  const namespaces = [...new Set(workloads.map(({ metadata }) => metadata.namespace))];
  const pods = await Promise.all(
    namespaces.map((namespace) => listOrNone<Pod>(api, `/api/v1/namespaces/${namespace}/pods`)),
  );
  const failing = pods
    .flat()
    .filter((pod) => owners.includes(ownerOf(pod)))
    .filter((pod) => !isPodReady(pod) && pod.status.phase !== "Succeeded")
    // Failed pods come first. A pod that only waits is more likely a consequence than the cause.
    .toSorted((a, b) => Number(hasFailed(b)) - Number(hasFailed(a)));
  const examples = [...Map.groupBy(failing, ownerOf).values()].flatMap((all) => all.slice(0, 1));
  return Promise.all(examples.slice(0, maxPods).map((pod) => explainPod(api, pod)));
}

/** Like `explainWorkloads`, for the workloads of a Helm release and the Jobs of Helm's hooks. */
export async function explainRelease(
  api: Reader,
  { namespace, name }: { readonly namespace: string; readonly name: string },
): Promise<string[]> {
  const kinds = ["DaemonSet", "Deployment", "StatefulSet", "Job"].map(async (kind) => {
    const group = kind === "Job" ? "batch" : "apps";
    const path = `/apis/${group}/v1/namespaces/${namespace}/${kind.toLowerCase()}s`;
    // Include all hooks in the namespace, because Helm does not record a hook's release.
    return (await listOrNone<{ metadata: Metadata }>(api, path))
      .map(({ metadata }) => ({ kind, metadata }))
      .filter(
        ({ metadata: { annotations = {} } }) =>
          annotations["meta.helm.sh/release-name"] === name || "helm.sh/hook" in annotations,
      );
  });
  return explainWorkloads(api, (await Promise.all(kinds)).flat());
}

const hasFailed = (pod: Pod) =>
  containersOf(pod).some(
    ({ state, lastState }) =>
      (state?.terminated ?? lastState?.terminated)?.exitCode || state?.waiting?.message,
  );

async function explainPod(api: Reader, pod: Pod): Promise<string> {
  const event = hasFailed(pod) ? undefined : await readLastWarning(api, pod);
  const line = `pod ${pod.metadata.namespace}/${describePod(pod)}${event ? ` (${event})` : ""}`;
  return truncate(line, maxLineLength);
}

/**
 * Returns a pod's last warning, because only an event says why a volume, a sandbox or a probe
 * fails. It selects by UID: any kubelet can write an event about a pod whose name it can guess.
 */
async function readLastWarning(api: Reader, { metadata }: Pod): Promise<string | undefined> {
  const selector = encodeURIComponent(`involvedObject.uid=${metadata.uid},type=Warning`);
  const events = await listOrNone<{ message?: string; lastTimestamp?: string | null }>(
    api,
    `/api/v1/namespaces/${metadata.namespace}/events?fieldSelector=${selector}`,
  );
  return events
    .toSorted((a, b) => (a.lastTimestamp ?? "").localeCompare(b.lastTimestamp ?? ""))
    .at(-1)?.message;
}
