/** Reads the plain values of a `talconfig.yaml` or `topf.yaml`. It evaluates no variable or template. */
import { isIP } from "node:net";
import { basename, dirname, join } from "node:path";
import { stringify } from "yaml";
import { listAt } from "../../config/apps/documents.ts";
import { shortName } from "../../config/machines/patch-checks.ts";
import { anywhere } from "../../machine-config/settings.ts";
import { attempt, UserError } from "../../util/errors.ts";
import { isCommon } from "../../util/redact.ts";
import { isMapping, valueAt } from "../../util/values.ts";
import { parseDocuments, parseYaml } from "../../util/yaml.ts";

/** A patch with the folder, such as `controller`, for whose nodes its owner has declared it. */
export interface ScopedPatch {
  readonly folder: string;
  /** The path from the project. An inline patch has none. */
  readonly source?: string;
  readonly text: string;
}

/** What machine configs do not say. */
export interface Talconfig {
  /** By hostname. */
  readonly addresses: ReadonlyMap<string, string>;
  readonly schematics: readonly string[];
  readonly patches: readonly ScopedPatch[];
}

/**
 * Makes most templates valid YAML, by replacing each expression with `$_`. An expression at the
 * start of a patch's path is assumed to be the template's own folder.
 */
export const withoutExpressions = (text: string) =>
  text
    .replace(/^ *(\{%.*%\}|\{#.*#\}|\{\{.*\}\}) *$/gm, "")
    .replace(/\{\{.*?\}\}|\$\{\w[^}\n]*\}/g, () => "$_")
    .replaceAll("@$_/", "@./");

/** Removes the comments from YAML, or from a template of it. */
export const withoutComments = (text: string) => text.replace(/(^|\s)#.*/g, "");

/**
 * Lists the paths that a `talconfig.yaml` refers to, as in `"@./a/b.yaml"`. The text need not be
 * valid YAML, and a path may contain variables.
 */
export const patchPathsIn = (text: string): string[] =>
  text.match(/(?<=["']@)[^"'\n]+(?=["'])/g) ?? [];

/** Matches a range of ports, a size, a duration, a role of Talos's API or a device. */
const optionValue =
  /^(\d{1,5}-\d{1,5}|([\d.]{1,7}([hms]|[mun]s|[KMGT]i?B?))+|os:[\w:]+|\/dev\/.*)$/;

/**
 * Lists the values in a `talconfig.yaml` or `topf.yaml` that may be private, including those in its
 * inline patches. Options and plain words are left out, because Talos takes no reference for most.
 */
export function freeTextsIn(file: string, value: unknown, key = ""): string[] {
  if (anywhere.optionKey.test(key)) return [];
  if (Array.isArray(value)) return value.flatMap((item) => freeTextsIn(file, item, key));
  if (isMapping(value))
    return Object.entries(value).flatMap(([name, child]) => freeTextsIn(file, child, name));
  if (typeof value !== "string" || isCommon(value) || optionValue.test(value)) return [];
  // A document's name identifies it, as a volume's does. Only a registry's host may be private.
  if (key === "name" && !value.includes(".")) return [];
  if (key !== "patches") return [value];
  if (value.startsWith("@")) return [];
  const documents = parseDocuments(file, withoutExpressions(value), { secret: true });
  return documents.flatMap(({ content }) => freeTextsIn(file, content));
}

/**
 * Reads the `talconfig.yaml` among the old files, and the addresses in the `topf.yaml`. An unreadable
 * file contributes no values.
 *
 * @param files - The texts of the repository's files, by their path from the project.
 * @param warn - Called with the reason if such a file cannot be read.
 */
export function readTalconfig(
  oldFiles: readonly string[],
  files: ReadonlyMap<string, string>,
  warn: (text: string) => void = () => {},
): Talconfig {
  const read = (prefix: string, used: string, asText: boolean) => {
    const path = oldFiles.find((each) => basename(each).startsWith(prefix)) ?? "";
    const parsed = attempt(() => {
      const text = files.get(path);
      if (path && text === undefined)
        throw new UserError(`${path} is ignored, encrypted or hidden.`);
      return parseYaml(path, withoutExpressions(text ?? ""), { secret: true, asText });
    });
    if (!(parsed instanceof UserError)) return { path, content: parsed };
    warn(`The ${used} in ${path} are not used.\n${parsed.message}`);
    return { path, content: {} };
  };
  const { path, content } = read("talconfig.", "addresses, schematics and patches", false);
  const ofTopf = listAt(read("topf.", "addresses", true).content, "nodes");
  const nodes = listAt(content, "nodes");
  const hostnameOf = (node: unknown) => shortName(String(valueAt(node, "hostname")));
  const sections = [
    { folder: "global", section: content },
    { folder: "controller", section: valueAt(content, "controlPlane") },
    { folder: "worker", section: valueAt(content, "worker") },
    ...nodes.map((section) => ({ folder: `nodes/${hostnameOf(section)}`, section })),
  ];
  const readPatch = (entry: string) => {
    if (!entry.startsWith("@")) return { text: entry };
    const source = join(dirname(path), entry.slice(1));
    return { source, text: files.get(source) ?? "" };
  };
  return {
    addresses: new Map([
      ...addressesOf(nodes, "hostname", ["ipAddress"]),
      ...addressesOf(ofTopf, "host", ["ip", "endpoint"]),
    ]),
    schematics: sections
      .map(({ section }) => valueAt(section, "schematic"))
      .filter(isMapping)
      .map((schematic) => stringify(schematic)),
    patches: sections.flatMap(({ folder, section }) =>
      listAt(section, "patches").map((entry) => ({ folder, ...readPatch(String(entry)) })),
    ),
  };
}

/** Pairs each node's hostname with the first of these keys' values that is an IP address. */
const addressesOf = (nodes: readonly unknown[], hostKey: string, keys: readonly string[]) =>
  nodes.flatMap((node) => {
    const address = keys.map((key) => String(valueAt(node, key)).trim()).find(isIP);
    return address ? [[shortName(String(valueAt(node, hostKey))), address] as const] : [];
  });
