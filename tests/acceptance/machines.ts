/** Inspects machines in maintenance mode. */
import { parseAllDocuments } from "yaml";
import type { Node } from "../../lib/config/schema.ts";
import { ErrorCollector } from "../../lib/util/config-error.ts";
import { UserError } from "../../lib/util/errors.ts";
import { runTool } from "../support/programs.ts";
import { retry, signal } from "./programs.ts";

/** A machine's entry in the stack's `nodes`. */
export type Machine = Pick<Node, "hostname" | "role" | "address" | "installDisk" | "eraseData">;

/** The spec of a resource in `talosctl get disks`. */
interface Disk {
  readonly dev_path: string;
  readonly pretty_size: string;
  readonly readonly: boolean;
  readonly cdrom: boolean;
  readonly transport?: string;
}

/**
 * Waits for the machines, and assigns each a hostname, a role and an install disk.
 *
 * @param devices - The disks that may be erased. If empty, any writable internal disk.
 * @throws {UserError} If a machine is in use, or does not have exactly one such disk.
 */
export async function discoverMachines(
  addresses: readonly string[],
  devices: readonly string[],
  timeoutSeconds: number,
): Promise<Machine[]> {
  const controlPlaneSize = addresses.length < 3 ? 1 : 3;
  const discover = async (address: string, index: number): Promise<Machine> => {
    const disks = await retry(`the machine at ${address}`, timeoutSeconds, () =>
      readDisks(address),
    );
    const installDisk = chooseDisk(address, disks, devices);
    return index < controlPlaneSize
      ? { hostname: `c${index + 1}`, role: "controlplane", address, installDisk }
      : { hostname: `w${index - controlPlaneSize + 1}`, role: "worker", address, installDisk };
  };

  const errors = new ErrorCollector();
  const machines = await Promise.all(
    addresses.map((address, index) => errors.collectAsync(discover(address, index))),
  );
  errors.throwIfAny();
  return machines as Machine[];
}

function chooseDisk(address: string, disks: readonly Disk[], devices: readonly string[]): string {
  const [chosen, ...others] = disks.filter(({ dev_path, readonly, cdrom, transport }) =>
    devices.length > 0 ? devices.includes(dev_path) : !readonly && !cdrom && transport !== "usb",
  );
  if (chosen && others.length === 0) return chosen.dev_path;

  const available = disks.map((disk) => `${disk.dev_path} (${disk.pretty_size})`).join(", ");
  throw new UserError(
    `${address}: choose the install disk with --disk <device>. The machine has ${available}.`,
  );
}

/**
 * Lists a machine's disks without credentials.
 *
 * @throws {UserError} If the machine is not in maintenance mode.
 */
export async function readDisks(address: string): Promise<Disk[]> {
  const args = ["get", "disks", "--insecure", "--nodes", address, "--output=yaml"];
  const output = await runTool("talosctl", args, { signal }).catch((error: Error) => {
    if (!/certificate|tls:/i.test(error.message)) throw error;
    throw new UserError(`${address} is not in maintenance mode: it belongs to a cluster.`);
  });
  return parseAllDocuments(output).map((document) => (document.toJS() as { spec: Disk }).spec);
}
