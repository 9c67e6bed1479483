/** Shared by the tests of how an import reads and stores secrets. */
import { delimiter, join } from "node:path";
import { onTestFinished, vi } from "vitest";
import { writeScript } from "../../../../lab/shell.ts";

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
