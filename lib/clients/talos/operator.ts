/**
 * The Talos client for the role `os:operator`, which may reboot a node. It may read neither files
 * nor the machine config, and from Talos 1.15 on no static pods.
 *
 * @see https://github.com/siderolabs/talos/blob/v1.15.0/internal/app/machined/pkg/system/services/machined.go
 */

import { failedAs, UserError } from "../../util/errors.ts";
import type { Credentials } from "../credentials.ts";
import { Talos } from "./client.ts";
import type { OsSettingKind } from "./diagnostics.ts";
import { required } from "./errors.ts";

/** What is assumed about a node, because it cannot be read. */
interface AssumedNode {
  readonly address: string;
  readonly role: "controlplane" | "worker";
  readonly machineConfig: string;
}

const controlPlanePods = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/** Answers the questions of a reboot. Use it for nothing that compares or sends a config. */
export class OperatorTalos extends Talos {
  readonly #nodes: readonly AssumedNode[];

  constructor(credentials: Credentials, nodes: readonly AssumedNode[], signal?: AbortSignal) {
    super(credentials, signal);
    this.#nodes = nodes;
  }

  #nodeAt(address: string) {
    return this.#nodes.find((node) => node.address === address);
  }

  override async configs(address: string) {
    const node = this.#nodeAt(address);
    return node
      ? { active: node.machineConfig, persisted: node.machineConfig }
      : super.configs(address);
  }

  /** @throws {UserError} If a supposed worker runs etcd, because its role decides about the gates. */
  override async systemState(address: string) {
    const [system, services] = await Promise.all([
      super.systemState(address),
      this.services(address),
    ]);
    if (this.#nodeAt(address)?.role === "worker" && services.some(({ name }) => name === "etcd"))
      throw new UserError(
        `${address} is declared as a worker, but runs etcd. Update the checkout.`,
      );
    return system;
  }

  /** @throws {UserError} Before Talos 1.14, which has the ID only in a file. */
  override async bootId(address: string) {
    const [boot] = await this.api.get(address, "bootid").catch((error) => {
      if (!failedAs(error, "unsupported")) throw error;
      throw new UserError(
        `${address} runs a Talos before 1.14, which does not tell os:operator whether it has ` +
          "rebooted. Reboot it with the cluster's secrets instead.",
      );
    });
    return required(boot?.spec.bootID, "boot ID");
  }

  override osSettings(address: string, kinds: OsSettingKind[]) {
    return super.osSettings(
      address,
      kinds.filter((kind) => kind !== "module"),
    );
  }

  override async moduleParameter() {
    return undefined;
  }

  override async staticPods(address: string) {
    return super.staticPods(address).catch((error) => {
      if (!failedAs(error, "forbidden")) throw error;
      const names = this.#nodeAt(address)?.role === "controlplane" ? controlPlanePods : [];
      return names.map((name) => ({ namespace: "kube-system", name, versions: {} }));
    });
  }
}
