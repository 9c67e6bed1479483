/** Starts one short-lived pod on a node, to learn whether it can start pods and pull images. */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Pod } from "../../clients/kubernetes/types.ts";
import { ApiError, RetryableError } from "../../util/errors.ts";
import type { Fault } from "../model/conditions.ts";
import { requestFailed } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { attempt, orUnknown, sleep } from "../model/wait.ts";
import { listItems } from "../observe/kubernetes.ts";

/** The result of a test pod. An absent field means that the start, or the pull, has worked. */
export interface PodOutcome {
  readonly start?: Fault;
  readonly pull?: Fault;
}

/** Where the pod runs. */
export interface ProbeTarget {
  readonly nodeName: string;
  /**
   * The sandbox image, as Talos reports it. The Node's list of images is not used, because any pod
   * can add an image to that list.
   */
  readonly sandboxImage: string | undefined;
}

const pods = "/api/v1/namespaces/kube-system/pods";
const jobs = "/apis/batch/v1/namespaces/kube-system/jobs";
const events = "/api/v1/namespaces/kube-system/events";

const pollSeconds = 0.25;
/** The pod's events are read after this time. Only events show that a sandbox has failed. */
const usualStartSeconds = 3;

/**
 * Runs the pod, and deletes it.
 *
 * The pod is created directly, and not by a Job, because a controller manager that has just
 * restarted takes a while to create pods. The pod's owner is a Job with no completions, which
 * finishes at once and then expires. If this process is killed, Kubernetes therefore deletes both
 * the Job and the pod.
 *
 * @param timeoutSeconds - How long the pod may take to start.
 * @throws {ClientError} If the pod cannot be created or read.
 * @see https://kubernetes.io/docs/concepts/workloads/controllers/ttlafterfinished/
 */
export async function runProbePod(
  context: Context,
  api: KubernetesClient,
  target: ProbeTarget,
  timeoutSeconds: number,
): Promise<PodOutcome> {
  const created: string[] = [];
  const create = async (path: string, body: object) => {
    type Created = { metadata: { name: string; uid: string } };
    const { metadata } = await api.request<Created>(path, { method: "POST", body });
    created.push(`${path}/${metadata.name}`);
    return { name: metadata.name, uid: metadata.uid };
  };
  const spec = podSpecFor(target, timeoutSeconds);
  const metadata = { generateName: "phoebe-probe-" };
  try {
    const job = await create(jobs, {
      metadata,
      spec: { completions: 0, ttlSecondsAfterFinished: timeoutSeconds + 15, template: { spec } },
    });
    const ownerReferences = [{ apiVersion: "batch/v1", kind: "Job", ...job }];
    const pod = await create(pods, { metadata: { ...metadata, ownerReferences }, spec });
    return await watchPod(context, api, pod.name, timeoutSeconds);
  } finally {
    // By default, deleting a Job orphans its pods.
    const body = { propagationPolicy: "Background" };
    const remove = (path: string) => api.request(path, { method: "DELETE", body, isCleanup: true });
    await Promise.all(created.map((path) => orUnknown(remove(path))));
  }
}

/** The outcome if the pod could not be created or read. Both faults are Unknown. */
export function outcomeOfError(error: Error): PodOutcome {
  // An admission webhook that is down refuses with the status 500.
  const isRefusal =
    error instanceof ApiError &&
    ([400, 403, 422].includes(error.status) || error.message.includes("webhook"));
  const fault: Fault = isRefusal
    ? { ...requestFailed("a test pod was refused"), reason: "Refused", error: error.message }
    : requestFailed(`no test pod could be run: ${error.message}`);
  return { start: fault, pull: fault };
}

/** A pod that the `restricted` Pod Security Standard admits, and that runs on a cordoned node. */
function podSpecFor({ nodeName, sandboxImage }: ProbeTarget, timeoutSeconds: number) {
  // Prefer the node's own sandbox image: even a mirror with only Talos's images has it.
  const isPause = sandboxImage?.startsWith("registry.k8s.io/pause:");
  const image = isPause ? sandboxImage : "registry.k8s.io/pause:3.10.1";
  return {
    nodeName,
    tolerations: [{ operator: "Exists" }],
    restartPolicy: "Never",
    // A pod without a controller blocks a drain until it has ended.
    activeDeadlineSeconds: timeoutSeconds + 5,
    terminationGracePeriodSeconds: 0,
    automountServiceAccountToken: false,
    securityContext: {
      runAsNonRoot: true,
      runAsUser: 65535,
      seccompProfile: { type: "RuntimeDefault" },
    },
    containers: [
      {
        name: "probe",
        image,
        imagePullPolicy: "Always",
        // `pause -v` prints its version, and exits.
        args: ["-v"],
        securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: ["ALL"] } },
      },
    ],
  };
}

/** A core/v1 Event. */
export interface PodEvent {
  readonly reason?: string;
  readonly message?: string;
}

async function watchPod(
  context: Context,
  api: KubernetesClient,
  name: string,
  timeoutSeconds: number,
): Promise<PodOutcome> {
  const start = context.clock.now();
  for (let elapsed = 0; ; ) {
    await sleep(context, Math.max(pollSeconds, elapsed / 10));
    elapsed = context.clock.now() - start;
    const isOverdue = elapsed >= timeoutSeconds;
    const read = async () => {
      const { status } = await api.get<Pod>(`${pods}/${name}`);
      const path = `${events}?fieldSelector=involvedObject.name%3D${name}`;
      const seen = elapsed < usualStartSeconds ? [] : await listItems<PodEvent>(api, path);
      return judgeProbePod(status, seen, isOverdue);
    };
    const outcome = await (isOverdue ? read() : attempt(read()));
    if (outcome && !(outcome instanceof RetryableError)) return outcome;
  }
}

/**
 * Reads the outcome from the pod's status and events. The kubelet starts the sandbox, pulls the
 * image, and then starts the container. So even a pull that fails shows that a pod can start.
 *
 * @returns Undefined if the pod is still starting, and is not overdue.
 */
export function judgeProbePod(
  status: Pod["status"],
  seen: readonly PodEvent[],
  isOverdue: boolean,
): PodOutcome | undefined {
  const cannotPull = (error?: string): PodOutcome => ({
    pull: { reason: "PullFailed", message: "it cannot pull an image", error },
  });
  const cannotStart = (error?: string): PodOutcome => {
    const fault = { reason: "StartFailed", message: "it cannot start a new pod", error };
    return { start: fault, pull: { ...fault, status: "Unknown" } };
  };

  const { running, waiting, terminated } =
    status.containerStatuses?.find(({ name }) => name === "probe")?.state ?? {};
  if (running || terminated?.exitCode === 0) return {};
  if (/Image|Registry|Signature/.test(waiting?.reason ?? "")) return cannotPull(waiting?.message);
  if (terminated || status.phase === "Failed")
    return cannotStart(status.message ?? terminated?.message ?? terminated?.reason);
  if (waiting?.reason?.endsWith("Error")) return cannotStart(waiting.message);

  const has = (reason: string) => seen.find((event) => event.reason === reason);
  const sandboxFailure = has("Pulling") ? undefined : has("FailedCreatePodSandBox");
  if (sandboxFailure) return cannotStart(sandboxFailure.message);
  if (!isOverdue) return undefined;
  if (has("Pulling") && !has("Pulled")) return cannotPull("the registry does not answer");
  return cannotStart(seen.at(-1)?.message ?? "the kubelet has not reported on it");
}
