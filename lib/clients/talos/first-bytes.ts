/**
 * Reads the beginning of a disk in a debug container, because Talos's API reads only regular files.
 *
 * The answer is an exit code that is never 0: talosctl also exits with 0 if its stream breaks, and
 * Talos may drop the output of a container that ends at once.
 *
 * @see cmd/talosctl/cmd/talos/debug.go and internal/app/debug in Talos
 */

import { ClientError } from "../../util/errors.ts";
import { type Arguments, argv } from "../arguments.ts";

/** What `talosctl wipe disk` zeroes at the beginning of a disk. */
const bytes = 2 ** 20;

/** talosctl splits its `--args` as CSV, so this has no comma and no quote. `$0` is the device. */
const script = `/bin/cmp -n ${bytes} $0 /dev/zero; exit $((40 + $?))`;

/**
 * Returns whether a device begins with a MiB of zeros.
 *
 * @param run - Runs talosctl against the node.
 * @param image - An image of BusyBox.
 * @throws {ClientError} If the container did not run, or could not read the device.
 */
export async function beginsWithZeros(
  run: (args: Arguments) => Promise<unknown>,
  device: string,
  image: string,
): Promise<boolean> {
  const command = ["/bin/sh", "-c", script, device].map((each) => argv`--args=${each}`);
  try {
    await run(argv`debug ${image} ${command}`);
  } catch (error) {
    const [, code] = /container exited with code (\d+)/.exec(String(error)) ?? [];
    if (!(error instanceof ClientError) || !code) throw error;
    if (code === "40" || code === "41") return code === "40";
    throw new ClientError("unavailable", `a debug container could not read ${device}`);
  }
  throw new ClientError("unavailable", "a debug container ended without a result");
}
