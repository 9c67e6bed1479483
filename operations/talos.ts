import { ProgramError, type ProgramOptions, runProgram } from "../clients/process.ts";
import type { Credentials } from "../clients/credentials.ts";
import type { Role } from "../config/schema.ts";
import { plainSchematic } from "../config/versions.ts";
import { Failure, NotYet, nameOf, stopped } from "./wait.ts";

/** A node as scripts are told of it. */
export interface NodeInput {
  readonly hostname: string;
  readonly address: string;
  readonly role: Role;
}

/** A resource, as `talosctl get -o json` prints it. */
export interface Resource<T> {
  /** The address by which the node was asked. */
  readonly node: string;
  readonly metadata: { readonly id: string; readonly version: string };
  readonly spec: T;
}

interface Call extends Pick<ProgramOptions, "timeout" | "onLine"> {
  /** What talosctl reads as /dev/stdin. */
  readonly input?: string;
  /** A control plane node that passes the call on, where the node itself may not be reachable from here. */
  readonly through?: string;
}

/** Asks machines by talosctl. What is not answered is thrown, and never taken for a no. */
export class Talos {
  readonly #config: string;

  constructor(credentials: Credentials) {
    this.#config = JSON.stringify({
      context: "phoebe",
      contexts: { phoebe: { endpoints: [], ...credentials } },
    });
  }

  /** Runs talosctl against one or several configured nodes. */
  call(
    addresses: string | readonly string[],
    args: readonly string[],
    { input = "", through, ...options }: Call = {},
  ): Promise<string> {
    const nodes = [addresses].flat();
    const target = [
      "--nodes",
      nodes.join(","),
      "--endpoints",
      through ?? nodes[0] ?? "",
      "--talosconfig",
      "/dev/fd/3",
    ];
    return runProgram("talosctl", [...args, ...target], {
      timeout: 20,
      ...options,
      signal: stopped,
      inputs: [input, this.#config],
    });
  }

  /** Runs talosctl against a machine in maintenance mode, which knows no clients yet. */
  maintenance(
    address: string,
    args: readonly string[],
    { input = "", ...options }: Call = {},
  ): Promise<string> {
    return runProgram("talosctl", [...args, "--nodes", address, "--insecure"], {
      timeout: 20,
      ...options,
      signal: stopped,
      inputs: [input],
    });
  }

  async get<T>(
    addresses: string | readonly string[],
    type: string,
    call?: Call,
  ): Promise<Resource<T>[]> {
    return resources(await this.call(addresses, ["get", type, "-o", "json"], call));
  }

  /** The same of a machine in maintenance mode. */
  async getInMaintenance<T>(address: string, ...what: string[]): Promise<Resource<T>[]> {
    return resources(await this.maintenance(address, ["get", ...what, "-o", "json"]));
  }

  /** Whether a machine says within three seconds that it waits for its first configuration. */
  async isWaiting(address: string): Promise<boolean> {
    const asked = this.maintenance(address, ["get", "machinestatus", "-o", "json"], { timeout: 3 });
    return asked
      .then((answer) => resources<{ stage?: string }>(answer)[0]?.spec.stage === "maintenance")
      .catch(() => false);
  }

  /** Who is at a node's address: a machine in maintenance mode, or the node itself. Anybody else is a Failure. */
  async identify(node: NodeInput): Promise<"maintenance" | "configured"> {
    try {
      const [found] = await this.get<{ hostname?: string }>(node.address, "hostname");
      if (!found?.spec.hostname) throw new NotYet("it has no hostname yet");
      if (found.spec.hostname.toLowerCase() === node.hostname) return "configured";
      throw new Failure(
        `The machine at ${node.address} is the node ${found.spec.hostname}, and ${node.hostname} is declared there. A node keeps its name: ` +
          `write ${found.spec.hostname} again; if it got another address, correct that; or wipe it (npm run remove-node -- ${found.spec.hostname} --reset) and add it as a new one.`,
      );
    } catch (error) {
      if (!(error instanceof ProgramError) || !/certificate|tls:/i.test(error.message)) throw error;
      if (/expired|not yet valid/i.test(error.message))
        throw new NotYet("its clock and this machine's differ too much for a certificate");
    }
    try {
      const [status] = await this.getInMaintenance<{ stage?: string }>(
        node.address,
        "machinestatus",
      );
      if (status?.spec.stage === "maintenance") return "maintenance";
      throw new NotYet(`it is ${status?.spec.stage}`);
    } catch (error) {
      if (!(error instanceof ProgramError) || !/certificate|tls:/i.test(error.message)) throw error;
      throw new Failure(
        `${nameOf(node)} belongs to another cluster: its certificate is from another CA. Is its address right, and are the secrets this cluster's? ` +
          "A machine that is to change clusters is reset there first (talosctl reset).",
      );
    }
  }

  /**
   * Why a machine that has its first configuration has not installed Talos. From 1.14 on it goes on trying, and takes
   * another configuration meanwhile. Older ones do not say it.
   */
  async whyNotInstalled(address: string): Promise<string | undefined> {
    const [installation] = await this.get<{ phase?: string; error?: string }>(
      address,
      "unattendedinstallstatuses",
    ).catch(() => []);
    if (!installation || /^(installed|waiting-for-reboot)$/.test(installation.spec.phase ?? ""))
      return undefined;
    const { error } = installation.spec;
    return error
      ? `it cannot install Talos: ${error}. Correct what is declared, and run pulumi up again`
      : `it installs Talos. If that lasts, it does not get the image: talosctl -n ${address} dmesg`;
  }

  async bootId(address: string): Promise<string> {
    return (await this.call(address, ["read", "/proc/sys/kernel/random/boot_id"])).trim();
  }

  /** The config that a node runs with, and the one that it has kept for its next boot. */
  async configs(address: string): Promise<{ active: string; kept: string }> {
    const configs = new Map(
      (await this.get<string>(address, "machineconfig")).map(({ metadata, spec }) => [
        metadata.id,
        spec,
      ]),
    );
    const active = configs.get("v1alpha1");
    if (!active) throw new NotYet("it has no machine config yet");
    return { active, kept: configs.get("persistent") ?? active };
  }

  /** The Talos version that a node runs, and the ID of the schematic that its image was built from. */
  async running(address: string): Promise<{ version: string; schematic: string }> {
    const [version, extensions] = await Promise.all([
      this.call(address, ["version"]),
      this.get<{ metadata: { name: string; version: string } }>(address, "extensions"),
    ]);
    const tag = /^\s+Tag:\s+(\S+)$/m.exec(version.split(/^Server:$/m)[1] ?? "")?.[1];
    if (!tag) throw new NotYet("it does not say which Talos it runs");
    return { version: tag, schematic: schematicIn(extensions) };
  }

  /**
   * The Talos on the disk of a machine in maintenance mode. Without a META partition there is none. `data` is the
   * partition with what a node keeps: containers, volumes, etcd's data.
   */
  async installed(
    address: string,
  ): Promise<undefined | { version: string; schematic: string; disk: string; data?: string }> {
    const get = <T>(...what: string[]) => this.getInMaintenance<T>(address, ...what);
    const [meta] = await get<{ phase?: string }>("volumestatus", "META");
    if (meta?.spec.phase === "missing") return undefined;
    if (meta?.spec.phase !== "ready") throw new NotYet(`its META partition is ${meta?.spec.phase}`);
    const volumes = await get<{
      partitionLabel?: string;
      partition_label?: string;
      name?: string;
      parent?: string;
    }>("discoveredvolumes");
    const labelled = (label: RegExp) =>
      volumes.filter(({ spec }) => label.test(spec.partitionLabel ?? spec.partition_label ?? ""));
    const boot = labelled(/^(BOOT|EFI)$/).find(({ spec }) => !spec.name);
    if (boot) {
      throw new Failure(
        `The installation of Talos on ${address} was interrupted, and the machine cannot boot from its disk. Wipe it: ` +
          `talosctl -n ${address} wipe disk ${boot.spec.parent} --insecure --skip-volume-check. Then switch the machine off and on, raise the node's generation ` +
          "in the stack file, and run pulumi up.",
      );
    }
    const [version] = await get<{ version?: string }>("version");
    const [own] = labelled(/^META$/);
    const [data] = labelled(/^EPHEMERAL$/);
    return {
      ...{ version: version?.spec.version ?? "", schematic: schematicIn(await get("extensions")) },
      ...{ disk: own?.spec.parent ?? "", data: data?.metadata.id },
    };
  }
}

function schematicIn(
  extensions: readonly Resource<{ metadata: { name: string; version: string } }>[],
): string {
  // Sidero Labs' own installer, ghcr.io/siderolabs/installer, names no schematic, and installs the same.
  if (extensions.length === 0) return plainSchematic;
  return (
    extensions.find(({ spec }) => spec.metadata.name === "schematic")?.spec.metadata.version ?? ""
  );
}

/** `talosctl get -o json` prints one document after the other. */
function resources<T>(printed: string): Resource<T>[] {
  return printed
    .split(/^(?=\{$)/m)
    .filter((document) => document.trim() !== "")
    .map((document) => JSON.parse(document) as Resource<T>);
}

/**
 * Asks several nodes for one thing each, by one program: starting it takes longer than the answers.
 * Where that fails each is asked alone, and says why.
 */
export async function askEach<T>(
  addresses: readonly string[],
  ask: (addresses: readonly string[]) => Promise<T[]>,
  nodeOf: (answer: T) => string | undefined,
): Promise<PromiseSettledResult<T | undefined>[]> {
  const found = addresses.length > 1 ? await ask(addresses).catch(() => []) : [];
  return Promise.allSettled(
    addresses.map(
      async (address) =>
        found.find((answer) => nodeOf(answer) === address) ?? (await ask([address]))[0],
    ),
  );
}

/** Reads a table with a heading. Cells are found by their column, for they may be empty or hold spaces. */
export function readTable(printed: string): Record<string, string>[] {
  const [heading = "", ...lines] = printed.split("\n").filter((line) => line.trim() !== "");
  const columns = [...heading.matchAll(/\S+(?: \S+)*/g)].map((match) => ({
    name: match[0],
    start: match.index,
  }));
  return lines.map((line) =>
    Object.fromEntries(
      columns.map(({ name, start }, i) => [name, line.slice(start, columns[i + 1]?.start).trim()]),
    ),
  );
}
