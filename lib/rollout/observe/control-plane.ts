/**
 * Checks for control plane failures that per-node checks miss, because they affect only new pods.
 */
import type { KubernetesClient } from "../../clients/kubernetes/client.ts";
import { type Condition, condition, type Subject } from "../model/conditions.ts";
import type { NodeRef } from "../model/declared.ts";
import { listItems } from "./kubernetes.ts";

/** The age at which a leader's Lease counts as expired. It allows for clock skew. */
const leaderTimeoutSeconds = 120;

interface Lease {
  readonly spec: { readonly renewTime?: string };
}

interface TokenReview {
  readonly authenticated?: boolean;
  readonly error?: string;
}

/**
 * Reads `LeaderElected`, `CertificateValid` and `TokensAccepted` from a node's API server.
 *
 * @param now - Seconds since the Unix epoch.
 * @throws {ClientError} If a request fails.
 */
export async function checkControlPlane(
  api: KubernetesClient,
  node: NodeRef,
  now: number,
): Promise<Condition[]> {
  const [leaders, certificate, review] = await Promise.all([
    checkLeaders(api, now),
    checkCertificate(api, node),
    reviewToken(api),
  ]);
  return [...leaders, certificate, tokensCondition(node, review)];
}

async function checkLeaders(api: KubernetesClient, now: number): Promise<Condition[]> {
  const namespaces = "/apis/coordination.k8s.io/v1/namespaces";
  const heartbeats = await listItems<Lease>(api, `${namespaces}/kube-node-lease/leases`);
  return Promise.all(
    ["kube-controller-manager", "kube-scheduler"].map(async (name) => {
      const lease = await api.find<Lease>(`${namespaces}/kube-system/leases/${name}`);
      return leaderCondition(name, lease, heartbeats, now);
    }),
  );
}

async function checkCertificate(api: KubernetesClient, node: NodeRef): Promise<Condition> {
  const service = await api.find<{ spec: { clusterIP: string } }>(
    "/api/v1/namespaces/default/services/kubernetes",
  );
  const address = service?.spec.clusterIP;
  return certificateCondition(node, address, address ? await api.certificateNames() : []);
}

/** Requests a service account token and validates it. Neither request stores anything. */
async function reviewToken(api: KubernetesClient): Promise<TokenReview> {
  const post = async <T>(path: string, kind: string, spec: object) => {
    const body = { apiVersion: "authentication.k8s.io/v1", kind, spec };
    return (await api.request<{ status: T }>(path, { method: "POST", body })).status;
  };
  const account = "/api/v1/namespaces/kube-system/serviceaccounts/default";
  const { token } = await post<{ token: string }>(`${account}/token`, "TokenRequest", {
    expirationSeconds: 600,
  });
  return post("/apis/authentication.k8s.io/v1/tokenreviews", "TokenReview", { token });
}

const componentSubject = (name: string, part?: string): Subject => ({
  kind: "control plane",
  name,
  part,
});

/**
 * Builds the condition `LeaderElected`: whether the component's leader Lease was renewed recently.
 *
 * @param heartbeats - The kubelets' Leases. They are renewed every ten seconds, and so give the
 *   cluster's time if the local clock is ahead.
 */
export function leaderCondition(
  component: string,
  lease: Lease | undefined,
  heartbeats: readonly Lease[],
  localNow: number,
): Condition {
  const renewedAt = (found?: Lease) => Date.parse(found?.spec.renewTime ?? "") / 1000;
  const now = Math.min(localNow, Math.max(...heartbeats.map((beat) => renewedAt(beat) || 0)));
  const isHeld = now - renewedAt(lease) < leaderTimeoutSeconds;
  return condition(
    componentSubject(component),
    "LeaderElected",
    !isHeld && {
      reason: "NoLeader",
      message: `${component} has no leader, so no new pod starts: see its logs`,
    },
  );
}

/**
 * Builds the condition `CertificateValid`: whether the API server's certificate includes the
 * address at which pods reach the API.
 *
 * @param address - The address of the Service `kubernetes`, if that exists yet.
 * @param names - The names and addresses in the API server's certificate.
 */
export function certificateCondition(
  node: NodeRef,
  address: string | undefined,
  names: readonly string[],
): Condition {
  const isValid = !address || names.includes(address);
  return condition(
    componentSubject("kube-apiserver", node.hostname),
    "CertificateValid",
    !isValid && {
      reason: "ServiceAddressMissing",
      message:
        `pods cannot reach the API: its certificate does not include ${address}, the address ` +
        "of the Service kubernetes",
    },
  );
}

/** Builds the condition `TokensAccepted`: whether the API server accepts service account tokens. */
export const tokensCondition = (node: NodeRef, { authenticated, error }: TokenReview) =>
  condition(
    componentSubject("kube-apiserver", node.hostname),
    "TokensAccepted",
    !authenticated && {
      reason: "Refused",
      message: `the API refuses the tokens of pods: ${error ?? "no reason given"}`,
    },
  );
