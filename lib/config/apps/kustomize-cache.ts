/**
 * Keeps kustomize's output in the user's cache directory, under a hash of all its input. Starting
 * kubectl for each of a dozen releases would otherwise add two seconds to every preview.
 */
import { mkdirSync, readdirSync, rmSync, statSync } from "node:fs";
import { delimiter, join } from "node:path";
import { readIfPresent, writeAtomically } from "../../util/files.ts";
import { userCacheDir } from "../../util/paths.ts";
import { sha256 } from "../../util/strings.ts";

const maxAgeMs = 30 * 24 * 3600 * 1000;

/**
 * Returns the stored output for an input, or else runs `build` and stores its output.
 *
 * @param inputDigest - Covers every file that kustomize can read.
 */
export function cachedOutput(inputDigest: string, build: () => string): string {
  const folder = join(userCacheDir(), "kustomize");
  const path = join(folder, sha256(`${identifyKubectl()}\n${inputDigest}`));
  const stored = ignoringFailure(() => readIfPresent(path));
  if (stored !== undefined) return stored;

  const output = build();
  const hasPlainSecret = output
    .split(/^---$/m)
    .some((object) => /^kind: Secret$/m.test(object) && !/^sops:$/m.test(object));
  if (!hasPlainSecret) ignoringFailure(() => store(folder, path, output));
  return output;
}

function store(folder: string, path: string, output: string): void {
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  writeAtomically(path, output, 0o600);
  for (const file of readdirSync(folder).map((name) => join(folder, name)))
    if (Date.now() - statSync(file).mtimeMs > maxAgeMs) rmSync(file, { force: true });
}

/** Changes when kubectl is replaced. Asking for its version would cost as much as a build. */
function identifyKubectl(): string | undefined {
  for (const folder of (process.env.PATH ?? "").split(delimiter)) {
    const stats = ignoringFailure(() => statSync(join(folder, "kubectl")));
    if (stats) return `${folder} ${stats.size} ${stats.mtimeMs}`;
  }
  return undefined;
}

/** The cache is optional, and its folder may be read-only. */
function ignoringFailure<T>(action: () => T): T | undefined {
  try {
    return action();
  } catch {
    return undefined;
  }
}
