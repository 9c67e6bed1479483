import type { Kubernetes, Pod } from "./kubernetes.ts";

/**
 * What is wrong with a control plane whose nodes are all well. Such a cluster looks healthy for days: what runs goes on,
 * and only what is new fails.
 */
export async function controlPlaneProblems(kubernetes: Kubernetes): Promise<string[]> {
  return (
    await Promise.all([leaders, certificate, token].map((check) => check(kubernetes)))
  ).flat();
}

/** Without a controller manager no pod is made, and without a scheduler none gets a node. Their leaders renew a Lease. */
async function leaders(kubernetes: Kubernetes): Promise<string[]> {
  interface Lease {
    spec: { renewTime?: string };
  }
  const names = ["kube-controller-manager", "kube-scheduler"];
  const namespaces = "/apis/coordination.k8s.io/v1/namespaces";
  // Kubelets renew theirs every ten seconds. Neither this computer's clock nor a node's is always right.
  const { items } = await kubernetes.get<{ items: Lease[] }>(
    `${namespaces}/kube-node-lease/leases`,
  );
  const now = Math.min(
    Date.now(),
    Math.max(...items.map(({ spec }) => Date.parse(spec.renewTime ?? "") || 0)),
  );
  const found = names.map((name) =>
    kubernetes.find<Lease>(`${namespaces}/kube-system/leases/${name}`),
  );
  return (await Promise.all(found)).flatMap((lease, index) => {
    const silent = now - Date.parse(lease?.spec.renewTime ?? "");
    // Two minutes are more than clocks differ, and less than an owner notices.
    return silent < 120_000
      ? []
      : [`no ${names[index]} is at work, so no new pod starts: see its logs`];
  });
}

/** The pods of the control plane's programs, by the label that Talos gives them. */
export function controlPlanePods(kubernetes: Kubernetes): Promise<Pod[]> {
  const labels = encodeURIComponent(
    "k8s-app in (kube-apiserver,kube-controller-manager,kube-scheduler)",
  );
  return kubernetes.pods(`labelSelector=${labels}`);
}

/** One that crashes is "Running, Ready" for some seconds each time. */
export async function restartingPrograms(kubernetes: Kubernetes): Promise<string[]> {
  const pods = await controlPlanePods(kubernetes);
  return pods.flatMap(({ metadata, status }: Pod) => {
    const [container] = status.containerStatuses ?? [];
    const ended = Date.parse(container?.lastState?.terminated?.finishedAt ?? "");
    const isLooping = (container?.restartCount ?? 0) >= 3 && Date.now() - ended < 600_000;
    return isLooping
      ? [
          `${metadata.name} ends again and again, ${container?.restartCount} times until now: see its logs`,
        ]
      : [];
  });
}

/** Pods reach the API at the address of the Service kubernetes, which has to be in the API server's certificate. */
async function certificate(kubernetes: Kubernetes): Promise<string[]> {
  const service = await kubernetes.find<{ spec: { clusterIP: string } }>(
    "/api/v1/namespaces/default/services/kubernetes",
  );
  const names = await kubernetes.certificateNames();
  const address = service?.spec.clusterIP;
  return !address || names.includes(address)
    ? []
    : [
        `pods cannot reach the API: its certificate does not have ${address}, the address of the Service kubernetes`,
      ];
}

/** Whether a pod would be let in with the token that it gets. */
async function token(kubernetes: Kubernetes): Promise<string[]> {
  const request = {
    apiVersion: "authentication.k8s.io/v1",
    kind: "TokenRequest",
    spec: { expirationSeconds: 600 },
  };
  const made = await kubernetes.request<{ status: { token: string } }>(
    "/api/v1/namespaces/kube-system/serviceaccounts/default/token",
    {
      method: "POST",
      body: request,
    },
  );
  const review = {
    apiVersion: "authentication.k8s.io/v1",
    kind: "TokenReview",
    spec: { token: made.status.token },
  };
  const { status } = await kubernetes.request<{
    status: { authenticated?: boolean; error?: string };
  }>("/apis/authentication.k8s.io/v1/tokenreviews", {
    method: "POST",
    body: review,
  });
  return status.authenticated
    ? []
    : [`pods are not let in by the API: ${status.error ?? "their tokens are refused"}`];
}
