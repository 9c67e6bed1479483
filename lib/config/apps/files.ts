/** Reads and checks the files, paths and names in an app folder. */

import { resolve } from "node:path";
import { ConfigError } from "../../util/config-error.ts";
import { UnreadableError } from "../../util/files.ts";
import { inputLimits } from "../../util/input-limits.ts";
import { exists, isFolder, readText } from "../../util/reader.ts";
import { dnsLabel } from "../../util/strings.ts";
import { isMapping } from "../../util/values.ts";
import { parseYaml } from "../../util/yaml.ts";
import { referencesIn } from "../secrets/references.ts";
import { findPulumiValues } from "./pulumi-syntax.ts";

/** Whether a path exists. It is relative to `root`, the folder of `Pulumi.yaml`. */
export const existsIn = (root: string, path: string) => exists(resolve(root, path));

/** Reads an optional file that previews may show, and that therefore cannot hold secrets. */
export function readPlainYaml(root: string, file: string): Record<string, unknown> {
  if (!existsIn(root, file)) return {};
  const text = readText(root, file);
  const options = { kubernetes: true, refusesInvisible: true, limit: inputLimits.yaml };
  const content = parseYaml(file, text, options) ?? {};
  const problems = referencesIn(file, text).map(({ where }) => ({
    path: where,
    detail: "secrets are not filled in here. Put a Secret in manifests/, and refer to it by name",
  }));
  if (problems.length > 0) throw new ConfigError(file, problems);

  if (!isMapping(content))
    throw new ConfigError(file, [{ path: "the file", detail: "expected a mapping" }]);
  assertPlainData(file, content);
  return content;
}

/** Refuses values that Pulumi would take for its own syntax, such as an asset. */
export function assertPlainData(file: string, content: unknown): void {
  const problems = findPulumiValues(content);
  if (problems.length > 0) throw new ConfigError(file, problems);
}

/**
 * Returns the absolute path for the `value` that `key` has in `file`.
 *
 * @throws {ConfigError} If that path cannot be read, or is not of this type.
 */
export function resolvePath(
  root: string,
  { file, key, value }: { file: string; key: string; value: string },
  type?: "file" | "folder",
): string {
  const path = resolve(root, value);
  const problem = findPathProblem(root, path, type);
  if (!problem) return path;
  const detail = `${problem}. Paths are relative to the folder of Pulumi.yaml`;
  throw new ConfigError(file, [{ path: key, value, detail }]);
}

function findPathProblem(root: string, path: string, type?: "file" | "folder"): string | undefined {
  try {
    const actual = isFolder(root, path) ? "folder" : "file";
    return type && type !== actual ? `is not a ${type}` : undefined;
  } catch (error) {
    if (!(error instanceof UnreadableError)) throw error;
    return error.reason;
  }
}

/**
 * The names that Kubernetes and Helm accept. They become parts of API paths and of Helm's arguments.
 *
 * @see https://kubernetes.io/docs/concepts/overview/working-with-objects/names/
 */
const nameRules = {
  namespace: {
    pattern: dnsLabel,
    text: '63 lowercase letters, digits and "-"',
  },
  release: {
    pattern: /^[a-z0-9]([a-z0-9.-]{0,51}[a-z0-9])?$/,
    text: '53 lowercase letters, digits, "-" and "."',
  },
};

/** Refuses a name that Kubernetes or Helm would reject. `path` says where the name comes from. */
export function assertNamedLike(
  location: string,
  name: string,
  what: keyof typeof nameRules,
  path = "the folder's name",
): void {
  const { pattern, text } = nameRules[what];
  if (pattern.test(name)) return;
  const detail = `is not a valid ${what} name. Use up to ${text}, with a letter or digit at each end`;
  throw new ConfigError(location, [{ path, detail }]);
}
