/**
 * Placeholders such as `<certs.os.key>`, which stand for the cluster's secrets in configs. Without
 * them, an import would copy the etcd encryption key into a patch. The only other one is
 * `<kubernetesVersion>`, without which it would pin mirrored images.
 */

import { rawDocumentsIn } from "../../machine-config/parse.ts";
import { anywhere } from "../../machine-config/settings.ts";
import { UserError } from "../../util/errors.ts";
import { docLink } from "../../util/paths.ts";
import { quoteScalar } from "../../util/quote.ts";
import { parseJson } from "../../util/stored.ts";
import { type Bundle, bundleValues, isPublicValue } from "./bundle.ts";

/** Stands for the declared Kubernetes version anywhere in a patch, such as in an image's tag. */
export const kubernetesVersionPlaceholder = "<kubernetesVersion>";

/** Whether a value has the shape of a secret's placeholder. */
export const isPlaceholder = (value: string) =>
  /^<(cluster|secrets|trustdinfo|certs)\.[a-z0-9.]+(, PEM)?>$/.test(value);

/** The fields that are meant for a credential, or for a file that holds one. */
const credentialField = /(key|token|secret|password|contents?)$/i;

/**
 * Whether a value is the placeholder of a secret, in a field that is not meant for one. Talos and
 * Kubernetes publish, split and re-encode other fields, where no filter would recognize the secret.
 *
 * @param path - The keys that lead to the value in its document, without list indexes.
 */
export function isMisplacedSecret(value: string, path: readonly string[]): boolean {
  if (!isPlaceholder(value) || isPublicValue(value.replace(/^<|(, PEM)?>$/g, ""))) return false;
  const isPublished = path.some((key) => anywhere.publishedMapping.test(key));
  return isPublished || !credentialField.test(path.at(-1) ?? "");
}

/**
 * Checks where a rendered config has the cluster's secrets.
 *
 * @throws {UserError} Names each field that must not hold one.
 */
export function assertSecretsInPlace(rendered: string): void {
  // Parse the config as it will be once it is filled. Checking the patches would not do, because
  // aliases, escapes and block scalars can move a placeholder or disguise it.
  const filled = replaceValues(rendered, (value) => (isPlaceholder(value) ? value : undefined));
  const find = (value: unknown, path: string[]): string[] => {
    if (typeof value === "string")
      return isMisplacedSecret(value, path) ? [`${value} in ${path.join(".")}`] : [];
    if (Array.isArray(value)) return value.flatMap((item) => find(item, path));
    return Object.entries(value ?? {}).flatMap(([key, child]) =>
      isPlaceholder(key) ? `${key} as a key of ${path.join(".")}` : find(child, [...path, key]),
    );
  };
  const misplaced = [...rawDocumentsIn(filled)].flatMap(([id, content]) =>
    find(content, id ? id.split(" ", 1) : []),
  );
  if (misplaced.length === 0) return;
  throw new UserError(
    `${misplaced.join(", ")} would reveal a secret of the cluster. Only a field for a key, token, ` +
      `password or file content can hold one. See ${docLink("security.md#what-is-redacted")}`,
  );
}

/** Returns a bundle's values by placeholder. Documents hold certificates as PEM, not base64. */
export function secretsByPlaceholder(bundle: Bundle): Map<string, string> {
  const secrets = new Map<string, string>();
  for (const [key, value] of bundleValues(bundle)) {
    secrets.set(`<${key}>`, value);
    if (key.startsWith("certs."))
      secrets.set(`<${key}, PEM>`, Buffer.from(value, "base64").toString("utf8"));
  }
  return secrets;
}

/** Returns a bundle's placeholders by trimmed value. */
export const placeholdersBySecret = (bundle: Bundle) =>
  new Map([...secretsByPlaceholder(bundle)].map(([name, value]) => [value.trim(), name]));

/** Captures a line's indentation with its list markers, its key if it has one, and its value. */
const linePattern = /^( *(?:[-?:] )*)((?:[^\s'"].*?|'(?:[^']|'')*'|"(?:[^"\\]|\\.)*"): )?(.*)$/s;

/**
 * Replaces whole values in a config that talosctl encoded. It relies on that encoder's layout
 * (block style, no comments), because parsing each node's YAML would dominate a preview's time.
 * For YAML that people wrote, use `replaceScalars`.
 *
 * @param replace - Gets each value, trimmed if it is a block. Returns undefined to keep it.
 */
export function replaceValues(
  config: string,
  replace: (value: string) => string | undefined,
): string {
  const lines = config.split("\n");
  const output: string[] = [];
  for (let start = 0; start < lines.length;) {
    const [, indent = "", key = "", value = ""] = linePattern.exec(lines[start] ?? "") ?? [];
    const isBlock = /^[|>][-+\d]*$/.test(value);
    const parentColumn = key ? indent.length : indent.length - "- ".length;
    const end = isBlock ? endOfBlock(lines, start, parentColumn) : start + 1;

    const source = lines.slice(start, end);
    const replacement = replace(isBlock ? dedent(source.slice(1)) : unquote(value));
    output.push(
      replacement === undefined ? source.join("\n") : indent + key + quoteScalar(replacement),
    );
    start = end;
  }
  return output.join("\n");
}

/** Returns the index after a block scalar's last non-blank line. */
function endOfBlock(lines: readonly string[], header: number, parentColumn: number): number {
  let end = header + 1;
  for (let index = end; index < lines.length; index++) {
    const column = (lines[index] as string).search(/[^ ]/);
    if (column > parentColumn) end = index + 1;
    else if (column >= 0) break;
  }
  return end;
}

const dedent = (lines: readonly string[]) =>
  lines
    .map((line) => line.trim())
    .join("\n")
    .trim();

function unquote(value: string): string {
  if (value.startsWith("'")) return value.slice(1, -1).replaceAll("''", "'");
  if (!value.startsWith('"')) return value;
  // YAML has more escapes than JSON, but no secret or placeholder is written with them.
  return String(parseJson(value) ?? value);
}
