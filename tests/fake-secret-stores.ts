/** Fakes of SOPS and 1Password that give prepared answers. To use keys, see `sops.ts`. */
import { delimiter, join } from "node:path";
import sdk, { type Client } from "@1password/sdk";
import { onTestFinished, vi } from "vitest";
import { writeScript } from "../lab/shell.ts";

/**
 * Installs a fake SOPS until the test ends. To decrypt a file, it prints `<file>.decrypted`.
 * To encrypt, it prints its configuration and the values, as a list in JSON.
 */
export function useFakeSops(root: string): void {
  writeScript(join(root, "sops"), [
    '[ "$1" = --decrypt ] && exec cat "$2.decrypted"',
    'echo "[$(cat "$2"), $(cat)]"',
  ]);
  vi.stubEnv("PATH", `${root}${delimiter}${process.env.PATH}`);
  onTestFinished(() => void vi.unstubAllEnvs());
}

/**
 * Signs in to a fake 1Password until the test ends.
 *
 * @param individualResponses - The SDK's response for each `op://` reference.
 */
export function useFakeOnePassword(individualResponses: Record<string, object>): void {
  const resolveAll = async () => ({ individualResponses });
  vi.spyOn(sdk, "createClient").mockResolvedValue({ secrets: { resolveAll } } as unknown as Client);
  vi.stubEnv("OP_ACCOUNT", "nobody");
  onTestFinished(() => void vi.restoreAllMocks().unstubAllEnvs());
}
