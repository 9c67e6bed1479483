/** Simulates the custom resources of Longhorn, Rook-Ceph and CloudNativePG. */
import { setTimeout as delay } from "node:timers/promises";
import { onTestFinished } from "vitest";
import { readKubeconfig } from "../../lib/clients/credentials.ts";
import { Kubernetes } from "../../lib/clients/kubernetes/client.ts";
import { listNodes } from "../../lib/rollout/observe/kubernetes.ts";
import { RetryableError } from "../../lib/util/errors.ts";
import type { Lab } from "./lab.ts";

const namespace = "default";

const crd = (group: string, version: string, kind: string, fields: object = {}) => {
  const names = { kind, plural: `${kind.toLowerCase()}s`, singular: kind.toLowerCase() };
  const schema = {
    openAPIV3Schema: { type: "object", "x-kubernetes-preserve-unknown-fields": true },
  };
  const versions = [{ name: version, served: true, storage: true, schema }];
  const metadata = { name: `${names.plural}.${group}` };
  const spec = { group, scope: "Namespaced", names, versions, ...fields };
  return {
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata,
    spec,
  };
};

/** CloudNativePG's CRD. With `fails`, a broken conversion webhook makes reading v1 objects fail. */
export function postgresCrd({ fails }: { fails: boolean }): ReturnType<typeof crd> {
  const [version] = crd("postgresql.cnpg.io", "v1", "Cluster").spec.versions;
  const versions = [
    { ...version, storage: false },
    { ...version, name: "v0" },
  ];
  const webhook = {
    clientConfig: { url: "https://127.0.0.1:1/" },
    conversionReviewVersions: ["v1"],
  };
  const conversion = fails ? { strategy: "Webhook", webhook } : { strategy: "None" };
  return crd("postgresql.cnpg.io", "v1", "Cluster", { versions, conversion });
}

/** The Longhorn CRDs that phoebe reads. */
const longhornCrds = ["Volume", "Engine", "Replica", "Setting", "Node"].map((kind) =>
  crd("longhorn.io", "v1beta2", kind),
);

const customResource = (apiVersion: string, kind: string, name: string, fields: object) => ({
  apiVersion,
  kind,
  metadata: { name, namespace },
  ...fields,
});

/** Returns a Longhorn custom resource. */
const longhornObject = (kind: string, name: string, fields: object) =>
  customResource("longhorn.io/v1beta2", kind, name, fields);

/** Returns a healthy CloudNativePG cluster. */
export const postgres = (name: string, instances: number) =>
  customResource("postgresql.cnpg.io/v0", "Cluster", name, {
    spec: { instances },
    status: { readyInstances: instances },
  });

/** Each system's CRDs, objects, and statuses by API path, in which % stands for the namespace. */
const storageSystems = {
  Longhorn: {
    definitions: longhornCrds,
    objects: [
      longhornObject("Volume", "media", { status: { actualSize: 2 ** 31 } }),
      longhornObject("Engine", "media-e-0", { spec: { volumeName: "media" } }),
    ],
    status: (isHealthy: boolean, isRebuilding: boolean) => ({
      "longhorn.io/v1beta2/%/volumes/media": { robustness: isHealthy ? "healthy" : "degraded" },
      "longhorn.io/v1beta2/%/engines/media-e-0": {
        // Longhorn marks a rebuilding replica as write-only (WO).
        replicaModeMap: { one: "RW", other: isRebuilding ? "WO" : null },
      },
    }),
  },
  Ceph: {
    definitions: [crd("ceph.rook.io", "v1", "CephCluster")],
    objects: [customResource("ceph.rook.io/v1", "CephCluster", "rook-ceph", { spec: {} })],
    status: (isHealthy: boolean, isRebuilding: boolean) => {
      const degraded = isRebuilding ? Date.now() % 10_000 : 10_000;
      const message = `Degraded data redundancy: ${degraded}/10000 objects degraded`;
      const details = { PG_DEGRADED: isHealthy ? null : { severity: "HEALTH_WARN", message } };
      const lastChecked = new Date().toISOString();
      return { "ceph.rook.io/v1/%/cephclusters/rook-ceph": { ceph: { lastChecked, details } } };
    },
  },
  CloudNativePG: {
    definitions: [postgresCrd({ fails: false })],
    objects: [postgres("db", 3)],
    status: (isHealthy: boolean) => ({
      "postgresql.cnpg.io/v1/%/clusters/db": { readyInstances: isHealthy ? 3 : 2 },
    }),
  },
};

/** Storage that degrades while a node is down, and rebuilds after it returns. */
export class SimulatedStorage {
  /** While set, the storage is degraded and does not rebuild. */
  isRebuildPaused = false;
  readonly #lab: Lab;
  readonly #kubernetes: Kubernetes;
  readonly #rebuildMs: number;
  /** When a rebuild was last prevented, in milliseconds since the epoch. */
  #lastBlockedAt = 0;
  #stopUpdates = async () => {};

  /** `address` is an API server's. `rebuildMs` is how long a rebuild takes after a node returns. */
  constructor(lab: Lab, address: string, rebuildMs: number) {
    this.#lab = lab;
    this.#rebuildMs = rebuildMs;
    onTestFinished(() => this.#stopUpdates());
    this.#kubernetes = new Kubernetes(address, readKubeconfig(lab.read("kubeconfig.lab")));
  }

  /** Installs a system and keeps its status current. The previous one is left healthy. */
  async install(name: keyof typeof storageSystems): Promise<void> {
    await this.#stopUpdates();
    const { definitions, objects, status } = storageSystems[name];
    await this.#lab.applyCrds(...definitions);
    await this.#lab.apply(...objects);
    const abort = new AbortController();
    const writeStatus = async (isHealthy: boolean, isRebuilding: boolean) => {
      for (const [path, value] of Object.entries(status(isHealthy, isRebuilding)))
        await this.#kubernetes.request(`/apis/${path.replace("%", `namespaces/${namespace}`)}`, {
          method: "PATCH",
          body: { status: value },
        });
    };
    const updateContinuously = async () => {
      while (!abort.signal.aborted) {
        await this.#readHealth()
          .then((health) => writeStatus(...health))
          .catch((error) => {
            // The API server is down while its node reboots.
            if (!(error instanceof RetryableError)) throw error;
          });
        await delay(300, undefined, { signal: abort.signal }).catch(() => {});
      }
    };
    await writeStatus(true, false);
    const updates = updateContinuously();
    this.#stopUpdates = async () => {
      abort.abort();
      await updates;
      await writeStatus(true, false);
    };
  }

  /**
   * Derives the storage's health from the nodes. As in real systems, a cordon prevents a rebuild.
   */
  async #readHealth(): Promise<[isHealthy: boolean, isRebuilding: boolean]> {
    const machines = await this.#lab.machines();
    const cordoned = (await listNodes(this.#kubernetes)).some(({ spec }) => spec.unschedulable);
    const outages = machines.flatMap((machine) => machine.outages);
    const isBlocked = cordoned || this.isRebuildPaused || outages.some(({ until }) => !until);
    if (isBlocked) this.#lastBlockedAt = Date.now();
    const rebuildStart = Math.max(
      this.#lastBlockedAt,
      ...outages.map(({ until = "" }) => Date.parse(until)),
    );
    const isRebuilding = !isBlocked && Date.now() - rebuildStart < this.#rebuildMs;
    return [!isBlocked && !isRebuilding, isRebuilding];
  }
}
