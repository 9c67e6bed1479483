/** The Services of the type LoadBalancer, their endpoints, and Cilium's Leases for them. */

import type { Json } from "./machine-config.ts";

/** A Service in the namespace `apps`, for the workload with the same name. */
export interface LoadBalancer {
  name: string;
  ip: string | undefined;
  /** The release that has created it, and when. */
  release?: string;
  createdAt?: number;
  isLocal?: boolean;
  /** The default is port 80. */
  ports?: number[];
  /** Whether a connection from the operator's computer succeeds. */
  answers(port: number): boolean;
  hasReadyPod(): boolean;
  /** Whether Cilium renews the Lease. Absent if there is no Lease. */
  isAnnounced?(): boolean;
}

/** Answers a request for one of these objects. Undefined for any other path. */
export function readLoadBalancers(all: readonly LoadBalancer[], path: string, now: number): Json {
  if (path === "/api/v1/services") return { items: all.map(asService) };
  if (path.includes("/endpointslices?")) {
    const ready = all.find(({ name }) => path.endsWith(`%3D${name}`))?.hasReadyPod();
    return { items: [{ endpoints: [{ conditions: { ready } }] }] };
  }
  if (!path.endsWith("/kube-system/leases")) return undefined;
  const announcements = all.flatMap(({ name, isAnnounced }) =>
    isAnnounced ? lease(`cilium-l2announce-apps-${name}`, isAnnounced() ? now : now - 30) : [],
  );
  return { items: [lease("apiserver-c1", now - 5), ...announcements] };
}

const asService = ({ name, ip, isLocal, ports = [80], release, createdAt = 0 }: LoadBalancer) => ({
  metadata: {
    namespace: "apps",
    name,
    creationTimestamp: new Date(createdAt * 1000).toISOString(),
    ...(release && { annotations: { "meta.helm.sh/release-name": release } }),
  },
  spec: {
    type: "LoadBalancer",
    selector: { app: name },
    ports: ports.map((port) => ({ port, protocol: "TCP" })),
    externalTrafficPolicy: isLocal ? "Local" : "Cluster",
  },
  status: { loadBalancer: ip ? { ingress: [{ ip }] } : {} },
});

const lease = (name: string, renewedAt: number) => ({
  metadata: { name },
  spec: {
    holderIdentity: "c1",
    leaseDurationSeconds: 15,
    renewTime: new Date(renewedAt * 1000).toISOString(),
  },
});
