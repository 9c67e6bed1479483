/** What the contract needs of an implementation of Talos, and the helpers that its clauses share. */
import { expect } from "vitest";
import { parseAllDocuments, stringify } from "yaml";
import type { TalosClient } from "../../lib/clients/talos/api.ts";
import type { NodeSpec } from "../../lib/rollout/model/declared.ts";
import { merge } from "../simulation/model/machine-config.ts";

/** The versions that the machines start with, followed by those that they are upgraded to. */
export type Versions = {
  readonly talos: [string, string, string];
  readonly kubernetes: [string, string];
};

/** The versions in the simulation and in the lab. */
export const simulatedVersions: Versions = {
  talos: ["v1.14.1", "v1.14.2", "v1.14.3"],
  kubernetes: ["v1.36.3", "v1.37.3"],
};

/** The versions that the simulated nodes' configs declare. */
export const initialVersions = {
  talosVersion: simulatedVersions.talos[0],
  kubernetesVersion: simulatedVersions.kubernetes[0],
};

/** The clauses patch keys of the main document, which later contracts have moved elsewhere. */
export const talosContract = "v1.13";

/** A client, and four machines with empty disks: three for the control plane, and a worker. */
export interface Subject extends Readonly<Record<"c1" | "c2" | "c3" | "w1", NodeSpec>> {
  readonly talos: TalosClient;
  readonly versions: Versions;
  /** A local folder for snapshots. */
  readonly folder: string;
  /** Returns a node's declared config, with a JSON merge patch applied to the main document. */
  configWith(node: NodeSpec, patch: object): string;
  power(node: NodeSpec, state: "on" | "off"): Promise<void>;
  /** Makes the node's image pulls fail while `during` runs. */
  withoutRegistry(node: NodeSpec, during: () => Promise<void>): Promise<void>;
  /** Repeats `attempt` until it succeeds. Rejects with the last error after some minutes. */
  eventually<T>(attempt: () => Promise<T>): Promise<T>;
}

/** Implements `configWith` for configs that talosctl has rendered. */
export const patchMainDocument: Subject["configWith"] = ({ machineConfig }, patch) =>
  parseAllDocuments(machineConfig)
    .map((document) => stringify(merge(document.toJS(), document.has("kind") ? {} : patch)))
    .join("---\n");

/** Checks by title. They run in order, and each starts from the state that the previous one left. */
export type Clauses = Record<string, (subject: Subject) => Promise<void>>;

/** Waits until `read` returns the expected value. Objects may have further fields. */
export const until = ({ eventually }: Subject, read: () => Promise<unknown>, expected: unknown) =>
  eventually(async () => expect({ value: await read() }).toMatchObject({ value: expected }));

/** Reads the state of one of a node's services. */
export const serviceOf = async ({ talos }: Subject, { address }: NodeSpec, name: string) =>
  (await talos.services(address)).find((service) => service.name === name);

/** Reads why a node's services keep it from being ready. */
export async function serviceProblemsOf({ talos }: Subject, { address }: NodeSpec) {
  const status = await talos.machineStatus(address);
  return status.unmetConditions.find(({ name }) => name === "services")?.reason;
}

/** Sends a request that reboots a node, and waits for the kubelet of the next boot. */
export async function rebootBy(subject: Subject, node: NodeSpec, request: () => Promise<void>) {
  const { talos, eventually } = subject;
  const before = await talos.bootId(node.address);
  await request();
  await eventually(async () => expect(await talos.bootId(node.address)).not.toBe(before));
  await until(subject, () => serviceOf(subject, node, "kubelet"), { healthy: true });
}

/** Returns the reference of a node's installer for another version of Talos. */
export const installerFor = ({ installerImage, talosVersion }: NodeSpec, version: string) =>
  installerImage.replace(talosVersion, version);
