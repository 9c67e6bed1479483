/** Works out which Talos images the imported nodes run. */

import { dirname, join } from "node:path";
import { plainSchematic } from "../../clients/talos/api.ts";
import { isSchematicWithId } from "../../config/machines/schematic.ts";
import { officialFactory } from "../../config/schema.ts";
import { customInstallerIn, factoryImage, releaseOf } from "../../machine-config/installer.ts";
import { type Documents, readSetting } from "../../machine-config/read.ts";
import type { Problem } from "../../util/config-error.ts";
import { UserError } from "../../util/errors.ts";
import { nameOfCopy } from "./old-patches.ts";
import type { SourceNode } from "./read.ts";
import type { Talconfig } from "./talconfig.ts";

/** Returns the installer image that a config names, or an empty string. */
export const installerIn = (documents: Documents) =>
  String(readSetting(documents, "installerImage") ?? "");

/** Describes a node's Talos image. What the node reports wins over its config, which may be old. */
export function talosImageOf(node: SourceNode) {
  const image = installerIn(node.documents);
  const [, host, platform, secure, id] = factoryImage.exec(image) ?? [];
  const version = node.talosVersion ?? /:(v\d+\.\d+\.\d+[^@]*)/.exec(image)?.[1];
  // A node that runs a custom image reports no schematic.
  const schematicId = node.schematic?.id || id || plainSchematic;
  return {
    factoryHost: host,
    /** The config's custom installer, unless the node has since moved to Image Factory. */
    customInstaller: schematicId === plainSchematic ? customInstallerIn(node.documents) : undefined,
    talosVersion: version && releaseOf(version),
    platform: node.platform ?? platform ?? "metal",
    secureBoot: node.secureBoot ?? secure !== undefined,
    schematicId,
  };
}

/** Downloads a text file. Undefined if the server is unreachable or answers with an error. */
export type Download = (url: string) => Promise<string | undefined>;

/**
 * Returns the URL of the nodes' Image Factory. Tries HTTPS, then HTTP: images have no scheme.
 *
 * @throws {UserError} The nodes use several factories, only workers use a factory other than the
 * official one, or the factory does not answer.
 */
export async function findImageFactory(
  nodes: readonly SourceNode[],
  download: Download,
): Promise<string> {
  const images = nodes.map(talosImageOf).filter(({ factoryHost }) => factoryHost);
  const hosts = [...new Set(images.map(({ factoryHost }) => factoryHost))];
  const fix = "Add --image-factory <url>";
  if (hosts.length > 1)
    throw new UserError(`The nodes use several Image Factories: ${hosts.join(", ")}. ${fix}`);
  const [host] = hosts;
  if (!host || `https://${host}` === officialFactory) return officialFactory;

  // The factory will supply every node's image, so a worker's config cannot choose it.
  const users = nodes.filter((node) => talosImageOf(node).factoryHost);
  if (users.every(({ role }) => role === "worker")) {
    throw new UserError(
      `Only workers (${users.map(({ hostname }) => hostname).join(", ")}) use the Image Factory ` +
        `at ${host}, which would supply the images of all nodes. ${fix} with one that you trust.`,
    );
  }

  for (const url of [`https://${host}`, `http://${host}`]) {
    const answer =
      (await download(`${url}/schematics/${images[0]?.schematicId}`)) ??
      (await download(`${url}/versions`));
    if (answer !== undefined) return url;
  }
  throw new UserError(`The Image Factory at ${host} answers neither HTTPS nor HTTP. ${fix}`);
}

/** The nodes' schematics. Paths are relative to the stack's folder. */
export interface Schematics {
  /**
   * The stack's default schematic, which new nodes get too. It is the one that most control plane
   * nodes have, because a worker can report any schematic.
   */
  readonly main: string;
  /** Each node's file, by hostname. */
  readonly paths: ReadonlyMap<string, string>;
  readonly files: ReadonlyMap<string, string>;
  readonly missing: readonly Problem[];
  /** For each of the `files` that the repository already has, its path from the project. */
  readonly sources: ReadonlyMap<string, string>;
}

/**
 * Gets each schematic from the repository, from a node or from Image Factory, and verifies it
 * against its ID.
 */
export async function findSchematics(
  nodes: readonly SourceNode[],
  factory: string,
  options: {
    download: Download;
    repositoryFiles?: ReadonlyMap<string, string>;
    talconfig?: Talconfig;
  },
): Promise<Schematics> {
  const groups = [...Map.groupBy(nodes, (node) => talosImageOf(node).schematicId)];
  const weightOf = (members: readonly SourceNode[]) =>
    members.filter(({ role }) => role === "controlplane").length;
  groups.sort(([, a], [, b]) => weightOf(b) - weightOf(a));
  const ownFiles = [...(options.repositoryFiles ?? [])].filter(([, text]) =>
    /^(customization|overlay):/m.test(text),
  );
  const [paths, files] = [new Map<string, string>(), new Map<string, string>()];
  const missing: Problem[] = [];
  const sources = new Map<string, string>();
  const inline = options.talconfig?.schematics ?? [];

  for (const [index, [id, members]] of groups.entries()) {
    const [source, ownText] = ownFiles.find(([, text]) => hasId(text, id)) ?? [];
    const usualPath = index === 0 ? "schematic.yaml" : `schematics/${members[0]?.hostname}.yaml`;
    const path = withNameOf(source, usualPath, [...paths.values()]);
    for (const { hostname } of members) paths.set(hostname, path);
    if (source) sources.set(path, source);

    const url = `${factory}/schematics/${id}`;
    const reported = members.map(({ schematic }) => schematic?.text);
    const known = [ownText, "customization: {}\n", ...reported, ...inline];
    const text = known.find((each) => hasId(each, id)) ?? (await options.download(url));
    if (text && hasId(text, id)) files.set(path, text);
    else
      missing.push({
        path,
        detail: `is missing, and the stack is invalid without it. Copy your schematic there, or save ${url}`,
      });
  }
  return { main: [...paths.values()][0] as string, paths, files, missing, sources };
}

/** Gives a path the name of the file that it is copied from, unless that name is taken. */
function withNameOf(source: string | undefined, path: string, taken: readonly string[]): string {
  const renamed = source && join(dirname(path), nameOfCopy(source));
  return renamed && !taken.includes(renamed) ? renamed : path;
}

function hasId(text: string | undefined, id: string): boolean {
  return Boolean(text && isSchematicWithId(text, id));
}
