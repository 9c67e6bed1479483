/**
 * Starts one short-lived pod on a node, to learn whether the node can start pods, pull images, and
 * serve a pod's log to the API server.
 */

import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import type { Pod } from "../../clients/kubernetes/types.ts";
import { ApiError, RetryableError } from "../../util/errors.ts";
import { truncate } from "../../util/redact.ts";
import type { Fault } from "../model/conditions.ts";
import { requestFailed } from "../model/conditions.ts";
import type { Context } from "../model/context.ts";
import { attempt, orUnknown, sleep } from "../model/wait.ts";
import { listItems, readyApiServer } from "../observe/kubernetes.ts";

/** The result of a test pod. An absent field means that this part has not failed. */
export interface PodOutcome {
  readonly start?: Fault;
  readonly pull?: Fault;
  readonly log?: Fault;
}

/** Where the pod runs. */
export interface ProbeTarget {
  readonly nodeName: string;
  /**
   * The sandbox image, as Talos reports it. The Node's list of images is not used, because any pod
   * can add an image to that list.
   */
  readonly sandboxImage: string | undefined;
  /** The addresses of the API servers that are asked for the pod's log. Empty to leave that out. */
  readonly logServers: readonly string[];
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
 * @param timeoutSeconds - How long the pod may take to start, and then its log to arrive.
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
    const outcome = await watchPod(context, api, pod.name, timeoutSeconds);
    const log = await requestLog(context, target.logServers, pod.name, timeoutSeconds);
    return { ...outcome, log };
  } finally {
    // By default, deleting a Job orphans its pods.
    const body = { propagationPolicy: "Background" };
    const remove = (path: string) => api.request(path, { method: "DELETE", body, isCleanup: true });
    await Promise.all(created.map((path) => orUnknown(remove(path))));
  }
}

/** The outcome if the pod could not be created or read. All faults are Unknown. */
export function outcomeOfError(error: Error): PodOutcome {
  // An admission webhook that is down refuses with the status 500.
  const isRefusal =
    error instanceof ApiError &&
    ([400, 403, 422].includes(error.status) || error.message.includes("webhook"));
  const fault: Fault = isRefusal
    ? { ...requestFailed("a test pod was refused"), reason: "Refused", error: error.message }
    : requestFailed(`no test pod could be run: ${error.message}`);
  return { start: fault, pull: fault, log: fault };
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
  const cannotStart = (error?: string, reason = "StartFailed"): PodOutcome => {
    const fault = { reason, message: "it cannot start a new pod", error };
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
  return cannotStart(seen.at(-1)?.message ?? "the kubelet has not reported on it", "Overdue");
}

/**
 * Asks API servers for the pod's log, which they get from the kubelet. Returns a fault unless one
 * of the servers reaches the kubelet. The log's content is ignored.
 */
async function requestLog(
  context: Context,
  servers: readonly string[],
  name: string,
  timeoutSeconds: number,
): Promise<Fault | undefined> {
  const request = async (address: string): Promise<Fault | undefined> => {
    const api = await attempt(readyApiServer(context, address));
    if (api instanceof RetryableError) return logUnread(api.message);
    const answer = await attempt(
      api.get(`${pods}/${name}/log?limitBytes=1`, timeoutSeconds * 1000),
    );
    return answer instanceof RetryableError ? judgeLogError(answer) : undefined;
  };
  const faults: Fault[] = [];
  // The first success decides, so that a server which is switched off causes no delay.
  return new Promise((resolve, reject) => {
    if (servers.length === 0) resolve(undefined);
    const collect = (fault: Fault | undefined) => {
      if (!fault) resolve(undefined);
      else if (faults.push(fault) === servers.length)
        resolve(faults.find(({ status }) => status !== "Unknown") ?? fault);
    };
    for (const address of servers) request(address).then(collect, reject);
  });
}

const logUnread = (error: string): Fault => ({
  ...requestFailed("the log of a test pod could not be read"),
  error,
});

const maxErrorLength = 300;

/**
 * Reads the outcome from the error of a request for a log. The kubelet may have written the error.
 *
 * @returns Undefined if the error shows that the API server has reached the kubelet.
 */
export function judgeLogError(failure: Error): Fault | undefined {
  const status = failure instanceof ApiError ? failure.status : 0;
  // These are the kubelet's answers if the container has not started, or if logs are turned off.
  if ([400, 404, 405].includes(status)) return undefined;

  const cause = failure.message.replace(/^\S+ answers \d+: (Get "[^"]*": )?/, "");
  const error = truncate(cause, maxErrorLength);
  // A kubelet answers "Authorization error" while it cannot reach an API server itself. On Talos
  // 1.14, that has lasted for two minutes after the only API server restarted.
  if (![401, 403, 500].includes(status) || cause.includes("Authorization error"))
    return logUnread(error);

  if (!cause.includes("tls: internal error")) {
    const message = "the API server cannot reach its kubelet, so kubectl logs and exec fail";
    return { reason: "Unreachable", message, error };
  }
  const message =
    "its kubelet has no serving certificate, so kubectl logs and exec fail. Install an approver " +
    "of such certificates before you turn on serverTLSBootstrap. The API server reports";
  return { reason: "NoCertificate", message, error };
}
