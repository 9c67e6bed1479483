import { gzipSync } from "node:zlib";
import { vi } from "vitest";
import type { Release } from "../../../lib/config/apps/types.ts";
import type { AppsApi } from "../../../lib/releases/api.ts";
import { ApiError } from "../../../lib/util/errors.ts";
import { flattenStrings } from "../../../lib/util/lines.ts";

/** A declared Helm release named `system/app`. By default, Pulumi manages it. */
export const declaredRelease = (overrides: Partial<Release> = {}): Release => ({
  namespace: "system",
  name: "app",
  folder: "apps/system/app",
  chart: "cilium",
  version: "1.0.0",
  repository: "https://helm.example",
  lifecycle: "managed",
  cni: false,
  after: [],
  values: {},
  ...overrides,
});

/** The chart of a Helm revision, with Cilium's default values. */
export const chart = {
  metadata: { name: "cilium", version: "2.0.0" },
  values: {
    ipv6: { enabled: false },
    ipam: {
      mode: "cluster-pool",
      operator: { clusterPoolIPv4PodCIDRList: ["10.0.0.0/8"], clusterPoolIPv4MaskSize: 24 },
    },
  },
};

/** Helm's Secret for one revision of `system/app`. */
export function revision(
  number: number,
  status: string,
  {
    manager = "helm",
    labels = {},
    config = {},
    storedIn = "system",
    namespace = "system",
    manifest = "",
    description = "",
    version = chart.metadata.version,
  } = {},
) {
  const stored = { ...chart, metadata: { ...chart.metadata, version } };
  const content = gzipSync(
    JSON.stringify({ namespace, config, chart: stored, manifest, info: { description } }),
  );
  return {
    metadata: {
      name: `app.v${number}`,
      namespace: storedIn,
      uid: "uid",
      resourceVersion: "7",
      labels: { owner: "helm", name: "app", version: String(number), status, ...labels },
      managedFields: [{ manager }],
    },
    data: { release: btoa(content.toString("base64")) },
  };
}

/** Options for a revision that phoebe wrote with the Helm CLI, for Flux to take over. */
export const byInstallStep = { labels: { "installed-by-phoebe": "true" } };
/** Options for a revision that Pulumi's Kubernetes provider wrote. */
export const byProvider = { manager: "pulumi-resource-kubernetes" };
/** Options for a revision that Flux wrote. It inherits the labels of the first revision. */
export const byFlux = { ...byInstallStep, manager: "helm-controller" };

/** An error response from the Kubernetes API. */
export const httpError = (status: number, message = "refused") => new ApiError(status, message);

/** The manifest of the Secret `system/git`. */
export const secret = {
  apiVersion: "v1",
  kind: "Secret",
  metadata: { name: "git", namespace: "system" },
};

/** Clients for a cluster that has these Helm revisions, and these API responses by path. */
export function fakeClients(
  revisions: readonly ReturnType<typeof revision>[] = [],
  answers: Record<string, object> = {},
) {
  const paths: Record<string, object> = {
    "/api/v1": { resources: [{ name: "secrets", kind: "Secret", namespaced: true }] },
    ...answers,
  };
  const api = {
    get: vi.fn(
      async (path: string) =>
        paths[path] ?? {
          items: revisions.filter(
            ({ metadata }) =>
              !path.includes("/namespaces/") || path.includes(`/${metadata.namespace}/`),
          ),
        },
    ),
    find: vi.fn(async (path: string, options?: { verbatim?: boolean }) =>
      options?.verbatim ? paths[path] : flattenStrings(structuredClone(paths[path])),
    ),
    request: vi.fn().mockResolvedValue({}),
  };
  let now = 0;
  const sleep = async (seconds: number) => {
    now += seconds;
  };
  return {
    api: api as typeof api & AppsApi,
    helm: {
      install: vi.fn(),
      upgrade: vi.fn(),
      rollBack: vi.fn(),
      dryRun: vi.fn(),
      renderChart: vi.fn(),
      hasCrdFiles: vi.fn(),
    },
    fetchChart: vi.fn(async () => "a.tgz"),
    clock: { now: () => now, sleep },
    clusterClock: { now: () => now },
    cluster: { nodeTimeoutSeconds: 60 },
    signal: new AbortController().signal,
    log: vi.fn(),
    report: vi.fn(),
  };
}
