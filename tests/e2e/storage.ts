/** Longhorn, Rook-Ceph and CloudNativePG as the API shows them: their data heals some time after each node's return. */
import { setTimeout as delay } from "node:timers/promises";
import { onTestFinished } from "vitest";
import { stringify } from "yaml";
import { readKubeconfig } from "../../clients/credentials.ts";
import { RetryableError } from "../../clients/errors.ts";
import { Kubernetes } from "../../clients/kubernetes.ts";
import { listNodes } from "../../rollout/kubernetes.ts";
import type { Lab } from "./lab.ts";

const namespace = "default";

const resource = (group: string, version: string, kind: string, more: object = {}) => {
  const names = { kind, plural: `${kind.toLowerCase()}s`, singular: kind.toLowerCase() };
  const schema = {
    openAPIV3Schema: { type: "object", "x-kubernetes-preserve-unknown-fields": true },
  };
  const versions = [{ name: version, served: true, storage: true, schema }];
  const metadata = { name: `${names.plural}.${group}` };
  const spec = { group, scope: "Namespaced", names, versions, ...more };
  return {
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata,
    spec,
  };
};
/** The API of CloudNativePG. Where it `fails`, it answers every question about objects of the older version with an error. */
export function postgresApi({ fails }: { fails: boolean }): ReturnType<typeof resource> {
  const [version] = resource("postgresql.cnpg.io", "v1", "Cluster").spec.versions;
  const versions = [
    { ...version, storage: false },
    { ...version, name: "v0" },
  ];
  const webhook = {
    clientConfig: { url: "https://127.0.0.1:1/" },
    conversionReviewVersions: ["v1"],
  };
  const conversion = fails ? { strategy: "Webhook", webhook } : { strategy: "None" };
  return resource("postgresql.cnpg.io", "v1", "Cluster", { versions, conversion });
}

export const longhorn = ["Volume", "Engine", "Replica", "Setting"].map((kind) =>
  resource("longhorn.io", "v1beta2", kind),
);
const object = (apiVersion: string, kind: string, name: string, more: object) => ({
  apiVersion,
  kind,
  metadata: { name, namespace },
  ...more,
});

export const longhornObject = (kind: string, name: string, more: object) =>
  object("longhorn.io/v1beta2", kind, name, more);
export const postgres = (name: string, instances: number) =>
  object("postgresql.cnpg.io/v0", "Cluster", name, {
    spec: { instances },
    status: { readyInstances: instances },
  });

/** What is installed for each, and what its status is while the data is whole, and while it is not. */
const simulated = {
  Longhorn: {
    definitions: longhorn,
    objects: [
      longhornObject("Volume", "media", { status: { actualSize: 2 ** 31 } }),
      longhornObject("Engine", "media-e-0", { spec: { volumeName: "media" } }),
    ],
    status: (isWhole: boolean, isCopied: boolean) => ({
      "longhorn.io/v1beta2/%/volumes/media": { robustness: isWhole ? "healthy" : "degraded" },
      "longhorn.io/v1beta2/%/engines/media-e-0": {
        replicaModeMap: { one: "RW", other: isCopied ? "WO" : null },
      },
    }),
  },
  Ceph: {
    definitions: [resource("ceph.rook.io", "v1", "CephCluster")],
    objects: [object("ceph.rook.io/v1", "CephCluster", "rook-ceph", { spec: {} })],
    status: (isWhole: boolean, isCopied: boolean) => {
      const message = `Degraded data redundancy: ${isCopied ? Date.now() % 10_000 : "10000"}/10000 objects degraded`;
      const details = { PG_DEGRADED: isWhole ? null : { severity: "HEALTH_WARN", message } };
      const lastChecked = new Date().toISOString();
      return { "ceph.rook.io/v1/%/cephclusters/rook-ceph": { ceph: { lastChecked, details } } };
    },
  },
  CloudNativePG: {
    definitions: [postgresApi({ fails: false })],
    objects: [postgres("db", 3)],
    status: (isWhole: boolean) => ({
      "postgresql.cnpg.io/v1/%/clusters/db": { readyInstances: isWhole ? 3 : 2 },
    }),
  },
};

export class Storage {
  /** Keeps the data from healing. */
  isRebuildPaused = false;
  readonly #lab: Lab;
  readonly #kubernetes: Kubernetes;
  readonly #healing: number;
  /** When something last kept data from healing. */
  #stopped = 0;
  #end = async () => {};

  /** `healing` is the time in milliseconds that the data takes after a node's return. Asked is one API server. */
  constructor(lab: Lab, address: string, healing: number) {
    this.#lab = lab;
    this.#healing = healing;
    onTestFinished(() => this.#end());
    this.#kubernetes = new Kubernetes(address, readKubeconfig(lab.read("kubeconfig.lab")));
  }

  async apply(...objects: object[]): Promise<void> {
    this.#lab.write("storage.yaml", objects.map((each) => stringify(each)).join("---\n"));
    await this.#lab.kubectl("apply", "--filename", this.#lab.path("storage.yaml"));
  }

  async define(...definitions: ReturnType<typeof resource>[]): Promise<void> {
    await this.apply(...definitions);
    await this.#lab.kubectl(
      "wait",
      "--for=condition=Established",
      ...definitions.map(({ metadata }) => `crd/${metadata.name}`),
    );
  }

  /** Installs one, whose data suffers from now on when a node is away. That of others is whole. */
  async install(name: keyof typeof simulated): Promise<void> {
    await this.#end();
    const { definitions, objects, status } = simulated[name];
    await this.define(...definitions);
    await this.apply(...objects);
    const ended = new AbortController();
    const write = async (isWhole: boolean, isCopied: boolean) => {
      for (const [path, value] of Object.entries(status(isWhole, isCopied)))
        await this.#kubernetes.request(`/apis/${path.replace("%", `namespaces/${namespace}`)}`, {
          method: "PATCH",
          body: { status: value },
        });
    };
    const keep = async () => {
      while (!ended.signal.aborted) {
        await this.#look()
          .then((now) => write(...now))
          .catch((error) => {
            if (!(error instanceof RetryableError)) throw error; // the API server is away with its node
          });
        await delay(300, undefined, { signal: ended.signal }).catch(() => {});
      }
    };
    await write(true, false);
    const kept = keep();
    this.#end = async () => {
      ended.abort();
      await kept;
      await write(true, false);
    };
  }

  /** Whether all data is there, and whether what is not is being copied. A cordon keeps copies from starting. */
  async #look(): Promise<[isWhole: boolean, isCopied: boolean]> {
    const machines = await this.#lab.machines();
    const cordoned = (await listNodes(this.#kubernetes)).some(({ spec }) => spec.unschedulable);
    const absences = machines.flatMap((machine) => machine.absences);
    const isAway = cordoned || this.isRebuildPaused || absences.some(({ until }) => !until);
    if (isAway) this.#stopped = Date.now();
    const begun = Math.max(this.#stopped, ...absences.map(({ until = "" }) => Date.parse(until)));
    const isCopied = !isAway && Date.now() - begun < this.#healing;
    return [!isAway && !isCopied, isCopied];
  }
}
