import { createHash, randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { parse } from "yaml";
import { httpFetch } from "../clients/http.ts";
import { keyOf, type Release } from "./apps.ts";
import { ConfigError, UserError } from "./errors.ts";
import type { Cluster } from "./schema.ts";

/**
 * Charts are kept below .charts/, so that a preview needs no network. The path has no version in it:
 * a release that keeps its old values still finds its chart.
 */
export const chartPath = (
  clusterName: string,
  { namespace, name }: Pick<Release, "namespace" | "name">,
) => `${chartFolder(clusterName)}/${namespace}-${name}.tgz`;

/** A lab has a folder of its own, since another run may read the charts of the real cluster. */
export const chartFolder = (clusterName: string) =>
  `./${join(process.env.PHOEBE_LAB ?? "", ".charts", clusterName)}`;

/** Has the chart of each release on this machine. */
export async function fetchCharts(
  root: string,
  { clusterName, chartMirror }: Pick<Cluster, "clusterName" | "chartMirror">,
  releases: readonly Release[],
): Promise<void> {
  await Promise.all(
    releases.map(async (release) => {
      const archive = await archiveOf(root, chartMirror ?? release.repository, release);
      const path = join(root, chartPath(clusterName, release));
      if (!existsSync(path) || !readFileSync(path).equals(archive)) writeWhole(path, archive);
    }),
  );
}

/** The archive of a chart, from a folder or a repository. It is downloaded once, and its digest checked. */
export async function archiveOf(root: string, source: string, release: Release): Promise<Buffer> {
  const { chart, version, digest } = release;
  const isFolder = !source.includes("://");
  const name = `${chart}-${version}.tgz`;
  const kept = isFolder
    ? join(root, source, name)
    : join(root, ".charts", hash(source).slice(0, 16), name);
  if (isFolder && !existsSync(kept))
    throw new ConfigError("configuration", [
      { path: "chartMirror", value: source, repair: `has no ${name}` },
    ]);
  if (!existsSync(kept)) writeWhole(kept, await download(source, release));
  const archive = readFileSync(kept);
  // A lab has small charts in the place of the declared ones.
  if (digest && source !== ".lab/charts" && digest !== `sha256:${hash(archive)}`) {
    const repair = `${chart} ${version} has sha256:${hash(archive)}. Find out why it differs before you correct either`;
    throw new ConfigError(`${keyOf(release)}/release.yaml`, [
      { path: "digest", value: digest, repair },
    ]);
  }
  return archive;
}

const hash = (content: string | Buffer) => createHash("sha256").update(content).digest("hex");

/** Makes a file appear whole or not at all, even when another run does the same. */
export function writeWhole(path: string, content: string | Buffer): void {
  mkdirSync(dirname(path), { recursive: true });
  const unfinished = `${path}.${randomUUID()}`;
  writeFileSync(unfinished, content);
  renameSync(unfinished, path);
}

async function download(source: string, release: Release): Promise<Buffer> {
  try {
    const { chart, version } = release;
    const address = source.startsWith("oci://")
      ? `${source}/${chart}`
      : await findInIndex(source, release);
    return address.startsWith("oci://")
      ? await fromRegistry(address, version)
      : Buffer.from(await (await get(address)).arrayBuffer());
  } catch (error) {
    throw new UserError(
      `The chart of ${keyOf(release)} cannot be fetched from ${source}: ${(error as Error).message}. Its release.yaml names repository and version.`,
    );
  }
}

/** The chart's address by the index.yaml of a repository. */
async function findInIndex(repository: string, { chart, version }: Release): Promise<string> {
  // Helm takes a version for a text, also where it looks like a number.
  const index = parse(await (await get(`${repository}/index.yaml`)).text(), {
    schema: "failsafe",
  }) as {
    entries?: Record<string, { version: string; urls?: string[] }[]>;
  } | null;
  const versions = index?.entries?.[chart] ?? [];
  const url = versions.find(
    (entry) => entry.version.replace(/^v/, "") === version.replace(/^v/, ""),
  )?.urls?.[0];
  if (!url)
    throw new Error(
      `it has no ${chart} ${version}, but ${
        versions
          .slice(0, 5)
          .map((entry) => entry.version)
          .join(", ") || "no such chart"
      }`,
    );
  return new URL(url, `${repository}/`).href;
}

/** From an OCI registry, anonymously. The address may end with a tag. */
async function fromRegistry(address: string, version: string): Promise<Buffer> {
  const { host, pathname } = new URL(address.replace(/^oci:/, "https:"));
  // A tag cannot hold a plus; Helm writes an underscore in its place.
  const [path, tag = version.replaceAll("+", "_")] = pathname.split(":");
  const base = `${/^(127\.|localhost)/.test(host) ? "http" : "https"}://${host}/v2${path}`;
  const manifestUrl = `${base}/manifests/${tag}`;
  const headers: Record<string, string> = { accept: "application/vnd.oci.image.manifest.v1+json" };
  const challenge =
    (await httpFetch(manifestUrl, { headers, signal: AbortSignal.timeout(60_000) })).headers.get(
      "www-authenticate",
    ) ?? "";
  const {
    realm,
    service = "",
    scope = "",
  } = Object.fromEntries(
    [...challenge.matchAll(/(\w+)="([^"]*)"/g)].map(([, key, value]) => [key, value]),
  );
  if (realm) {
    const granted = (await (
      await get(`${realm}?${new URLSearchParams({ service, scope })}`)
    ).json()) as {
      token?: string;
      access_token?: string;
    };
    headers.authorization = `Bearer ${granted.token ?? granted.access_token}`;
  }
  const { layers = [] } = (await (await get(manifestUrl, headers)).json()) as {
    layers?: { mediaType: string; digest: string }[];
  };
  const layer = layers.find(
    ({ mediaType }) => mediaType === "application/vnd.cncf.helm.chart.content.v1.tar+gzip",
  );
  if (!layer) throw new Error("it is not a Helm chart");
  return Buffer.from(await (await get(`${base}/blobs/${layer.digest}`, headers)).arrayBuffer());
}

export async function get(
  url: string,
  headers: Record<string, string> = {},
  seconds = 60,
): Promise<Response> {
  const response = await httpFetch(url, {
    headers,
    signal: AbortSignal.timeout(seconds * 1000),
  }).catch((error: Error) => {
    throw new Error(
      `${url}: ${error.cause instanceof Error ? error.cause.message : error.message}`,
    );
  });
  if (!response.ok) throw new Error(`${url}: ${response.status} ${response.statusText}`);
  return response;
}
