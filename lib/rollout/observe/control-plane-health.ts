/** Detects control plane faults that node health checks miss, because only new pods fail. */
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { isPodReady, listControlPlanePods, listItems } from "./kubernetes.ts";

/** The age at which a leader's Lease counts as expired. It allows for clock skew. */
const leaderTimeoutSeconds = 120;

/**
 * How long a restarted API server must run before it counts as stable. A crashing pod is "Running,
 * Ready" for up to 18 s at a time (observed on Talos 1.13).
 */
const stableAfterSeconds = 30;

/**
 * Checks leader election, the API server's certificate and service account tokens. Returns one
 * message per problem.
 *
 * @param now - Seconds since the Unix epoch.
 */
export async function findControlPlaneProblems(
  api: KubernetesClient,
  now: number,
): Promise<string[]> {
  return (
    await Promise.all([checkLeaders(api, now), checkCertificate(api), checkTokens(api)])
  ).flat();
}

async function checkLeaders(api: KubernetesClient, localNow: number): Promise<string[]> {
  type Lease = { spec: { renewTime?: string } };
  const namespaces = "/apis/coordination.k8s.io/v1/namespaces";
  const renewedAt = (lease?: Lease) => Date.parse(lease?.spec.renewTime ?? "") / 1000;

  // The local clock may be ahead. Kubelet heartbeats, sent every ten seconds, give cluster time.
  const heartbeats = await listItems<Lease>(api, `${namespaces}/kube-node-lease/leases`);
  const now = Math.min(localNow, Math.max(...heartbeats.map((lease) => renewedAt(lease) || 0)));
  const problems = ["kube-controller-manager", "kube-scheduler"].map(async (name) => {
    const lease = await api.find<Lease>(`${namespaces}/kube-system/leases/${name}`);
    return now - renewedAt(lease) < leaderTimeoutSeconds
      ? []
      : [`${name} has no leader, so no new pod starts: see its logs`];
  });
  return (await Promise.all(problems)).flat();
}

async function checkCertificate(api: KubernetesClient): Promise<string[]> {
  const service = await api.find<{ spec: { clusterIP: string } }>(
    "/api/v1/namespaces/default/services/kubernetes",
  );
  const address = service?.spec.clusterIP;
  if (!address || (await api.certificateNames()).includes(address)) return [];
  return [
    `pods cannot reach the API: its certificate lacks ${address}, the address of the Service ` +
      "kubernetes",
  ];
}

/** Requests a service account token and validates it. Neither request stores anything. */
async function checkTokens(api: KubernetesClient): Promise<string[]> {
  const post = async <T>(path: string, kind: string, spec: object) => {
    const body = { apiVersion: "authentication.k8s.io/v1", kind, spec };
    return (await api.request<{ status: T }>(path, { method: "POST", body })).status;
  };
  const account = "/api/v1/namespaces/kube-system/serviceaccounts/default";
  const { token } = await post<{ token: string }>(`${account}/token`, "TokenRequest", {
    expirationSeconds: 600,
  });
  const review = await post<{ authenticated?: boolean; error?: string }>(
    "/apis/authentication.k8s.io/v1/tokenreviews",
    "TokenReview",
    { token },
  );
  return review.authenticated
    ? []
    : [`the API refuses the tokens of pods: ${review.error ?? "no reason given"}`];
}

/**
 * The control plane pods that are crash-looping now. Restarts alone mean nothing: the controller
 * manager restarts a few times whenever the only API server starts.
 */
export async function findCrashLoops(api: KubernetesClient, now: number): Promise<string[]> {
  return (await listControlPlanePods(api)).flatMap((pod) => {
    const { restartCount = 0, state } = pod.status.containerStatuses?.[0] ?? {};
    // The API server's pod may have no probes, and is then Ready between crashes. So for this pod,
    // a recent start also counts as a sign of a crash loop.
    const mayLackProbes = pod.metadata.labels?.["k8s-app"] === "kube-apiserver";
    const startedRecently =
      now - Date.parse(state?.running?.startedAt ?? "") / 1000 < stableAfterSeconds;
    const isLooping = restartCount >= 3 && (!isPodReady(pod) || (mayLackProbes && startedRecently));
    return isLooping
      ? [`${pod.metadata.name} is crash-looping (${restartCount} restarts): see its logs`]
      : [];
  });
}
