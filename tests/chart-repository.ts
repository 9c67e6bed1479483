/** A Helm repository on loopback. */
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { onTestFinished } from "vitest";
import { stringify } from "yaml";
import { project } from "./project.ts";

function packChart(name: string, version: string): Buffer {
  const configMap = { apiVersion: "v1", kind: "ConfigMap", metadata: { name }, data: { version } };
  const folder = project({
    [`${name}/Chart.yaml`]: stringify({ apiVersion: "v2", name, version }),
    [`${name}/templates/map.yaml`]: stringify(configMap),
  });
  return execFileSync("tar", ["-cz", "-C", folder, name]);
}

/** Serves versions of a chart with one ConfigMap, until `close` is called or the test ends. */
export async function serveChart(name: string, versions: readonly string[]) {
  const archives = new Map(versions.map((version) => [version, packChart(name, version)]));
  const entries = versions.map((version) => ({ name, version, urls: [`${name}-${version}.tgz`] }));
  const index = stringify({ apiVersion: "v1", entries: { [name]: entries } });

  const server = createServer(({ url = "" }, response) => {
    const body = url === "/index.yaml" ? index : archives.get(/-(\d.*)\.tgz$/.exec(url)?.[1] ?? "");
    response.writeHead(body ? 200 : 404).end(body);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const close = () => void server.close();
  onTestFinished(close);
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, archives, close };
}
