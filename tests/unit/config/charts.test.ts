import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import type { Release } from "../../../config/apps.ts";
import { chartPath, fetchCharts } from "../../../config/charts.ts";
import { project } from "../../project.ts";

const archive = Buffer.from("a chart");
const digest = `sha256:${createHash("sha256").update(archive).digest("hex")}`;
const release = (repository: string, more: Partial<Release> = {}): Release => ({
  ...{
    namespace: "kube-system",
    name: "cilium",
    folder: "apps",
    chart: "cilium",
    version: "1.20.1",
    repository,
    values: {},
  },
  ...{ lifecycle: "managed", cni: true, after: [], ...more },
});

async function serve(listener: RequestListener): Promise<string> {
  const server = createServer(listener);
  await new Promise<void>((listening) => server.listen(0, "127.0.0.1", listening));
  onTestFinished(() => void server.close());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

test("from a repository", async () => {
  const address = await serve(({ url }, response) => {
    if (url === "/index.yaml")
      response.end(
        "entries: { cilium: [{ version: 1.2 }, { version: 1.20.1, urls: [charts/c.tgz] }] }",
      );
    else if (url === "/charts/c.tgz") response.end(archive);
    else response.writeHead(404).end();
  });
  const root = project();
  const cluster = { clusterName: "home", chartMirror: undefined };
  await fetchCharts(root, cluster, [release(`http://${address}`)]);
  expect(readFileSync(join(root, chartPath("home", release(""))))).toEqual(archive);
  await expect(
    fetchCharts(root, cluster, [release(`http://${address}`, { version: "1.20.2" })]),
  ).rejects.toThrow(
    /The chart of kube-system\/cilium cannot be fetched .* it has no cilium 1.20.2, but 1.2, 1.20.1/,
  );
});

test("from a registry that gives anybody a token", async () => {
  const address = await serve(({ url = "", headers }, response) => {
    const urls = [`oci://${headers.host}/charts/cilium:1.20.1`];
    if (url === "/index.yaml")
      return response.end(JSON.stringify({ entries: { cilium: [{ version: "1.20.1", urls }] } }));
    if (url.startsWith("/token")) return response.end(JSON.stringify({ token: "t" }));
    if (headers.authorization !== "Bearer t") {
      const challenge = `Bearer realm="http://${headers.host}/token",service="s",scope="pull"`;
      return response.writeHead(401, { "www-authenticate": challenge }).end();
    }
    const layer = { mediaType: "application/vnd.cncf.helm.chart.content.v1.tar+gzip", digest };
    if (url === "/v2/charts/cilium/manifests/1.20.1")
      return response.end(JSON.stringify({ layers: [layer] }));
    return url === `/v2/charts/cilium/blobs/${digest}`
      ? response.end(archive)
      : response.writeHead(404).end();
  });
  // A repository's index may name charts in a registry.
  for (const repository of [`oci://${address}/charts`, `http://${address}`]) {
    const root = project();
    await fetchCharts(root, { clusterName: "home", chartMirror: undefined }, [
      release(repository, { digest }),
    ]);
    expect(readFileSync(join(root, chartPath("home", release(""))))).toEqual(archive);
  }
});
