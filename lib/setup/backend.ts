/** Finds out whether the user has already chosen where Pulumi keeps its state. */
import { homedir } from "node:os";
import { join } from "node:path";
import { UserError } from "../util/errors.ts";
import { readIfPresent } from "../util/files.ts";

/**
 * The place that `pulumi login --local` chooses. Without `metadata=skip`, Pulumi rewrites a second
 * file beside the state in place, and if it is killed then, the state cannot be read or removed.
 *
 * @see https://pkg.go.dev/gocloud.dev/blob/fileblob
 */
export const localBackendUrl = "file://~?metadata=skip";

/**
 * Whether Pulumi has a backend without a project naming one: from a variable, or from an earlier
 * `pulumi login`. A login that cannot be read counts as one, so that it is never overridden.
 * `pulumi login --local` does not count, because {@link localBackendUrl} is the same place.
 *
 * @see https://github.com/pulumi/pulumi/blob/v3.279.0/pkg/workspace/creds.go
 */
export function hasOwnBackend(): boolean {
  const { env } = process;
  if (env.PULUMI_BACKEND_URL || env.PULUMI_ACCESS_TOKEN) return true;
  const folder = env.PULUMI_CREDENTIALS_PATH || env.PULUMI_HOME || join(homedir(), ".pulumi");
  try {
    const credentials = JSON.parse(readIfPresent(join(folder, "credentials.json")) ?? "{}");
    // After `pulumi logout`, the file may list accounts, but none of them is current.
    const isLoggedOut = !credentials.current && Object.keys(credentials).every(isPlainKey);
    return !isLoggedOut && credentials.current !== "file://~";
  } catch (error) {
    if (error instanceof SyntaxError || error instanceof UserError) return true;
    throw error;
  }
}

/** Whether a key says nothing about a login. Any other may stand for an encrypted one, or a helper. */
const isPlainKey = (key: string) =>
  ["version", "current", "accessTokens", "accounts"].includes(key);
