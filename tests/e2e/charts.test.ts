/** Chart downloads with the real Helm, from a repository and a registry on loopback. */
import { createHash } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { execa, execaSync } from "execa";
import { expect, onTestFinished, test, vi } from "vitest";
import { fetchChart } from "../../lib/config/apps/charts.ts";
import type { ChartRef } from "../../lib/config/apps/types.ts";
import { project } from "../support/project.ts";

const describeBlob = (mediaType: string, content: Buffer | string) => ({
  mediaType,
  size: Buffer.byteLength(content),
  digest: `sha256:${createHash("sha256").update(content).digest("hex")}`,
});

const metadata = { apiVersion: "v2", name: "app", version: "1.0.0" };
const login = ["--username=me", "--password=test"];

/** Serves a chart. Every path outside /public needs the login. */
async function startServer() {
  const config = JSON.stringify(metadata);
  const root = project({ "app/Chart.yaml": config });
  for (const name of ["HELM_CONFIG_HOME", "HELM_CACHE_HOME", "DOCKER_CONFIG"])
    vi.stubEnv(name, join(root, name));
  execaSync("tar", ["-czf", "app.tgz", "app"], { cwd: root });
  const archive = readFileSync(join(root, "app.tgz"));

  const layer = describeBlob("application/vnd.cncf.helm.chart.content.v1.tar+gzip", archive);
  const configBlob = describeBlob("application/vnd.cncf.helm.config.v1+json", config);
  const manifest = JSON.stringify({ schemaVersion: 2, config: configBlob, layers: [layer] });
  const { mediaType, digest } = describeBlob(
    "application/vnd.oci.image.manifest.v1+json",
    manifest,
  );
  const entries = { app: [{ ...metadata, urls: ["app.tgz"] }] };
  const files: Record<string, Buffer | string> = {
    "index.yaml": JSON.stringify({ apiVersion: "v1", entries }),
    "app.tgz": archive,
    "1.0.0": manifest,
    [digest]: manifest,
    [layer.digest]: archive,
    [configBlob.digest]: config,
  };

  const server = createServer(({ url = "", headers }, response) => {
    if (!url.startsWith("/public") && headers.authorization !== `Basic ${btoa("me:test")}`)
      return response.writeHead(401, { "www-authenticate": 'Basic realm="charts"' }).end();
    const body = files[url.split("/").at(-1) ?? ""] ?? "{}";
    const blob = describeBlob(mediaType, body);
    response.setHeader("docker-content-digest", blob.digest).setHeader("content-length", blob.size);
    return response.setHeader("content-type", mediaType).end(body);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => void server.close());

  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const download = async (repository: string, more: Partial<ChartRef> = {}) =>
    readFileSync(await fetchChart(root, { repository, chart: "app", version: "1.0.0", ...more }));
  return { root, host, archive, files, download, manifestDigest: digest };
}

test("a response that is not a chart is not cached", async () => {
  const { root, host, archive, files, download } = await startServer();
  files["app.tgz"] = "<html>Sign in to the Wi-Fi</html>";
  await expect(download(`http://${host}/public`)).rejects.toThrow("Cannot download the chart app");
  expect(existsSync(join(root, ".charts"))).toBe(false);
  files["app.tgz"] = archive;
  expect(await download(`http://${host}/public`)).toEqual(archive);
});

test("a private repository works after helm repo add", async () => {
  const { host, archive, download } = await startServer();
  await expect(download(`http://${host}`)).rejects.toThrow(/401.*run helm repo add/);
  await execa("helm", ["repo", "add", "private", `http://${host}/`, ...login]);
  expect(await download(`http://${host}`)).toEqual(archive);
});

test("a private registry works after helm registry login, by tag and by digest", async () => {
  const { host, archive, files, download, manifestDigest } = await startServer();
  await expect(download(`oci://${host}/charts`)).rejects.toThrow("run helm registry login");
  await execa("helm", ["registry", "login", host, "--plain-http", ...login]);
  expect(await download(`oci://${host}/charts`)).toEqual(archive);
  files["1.0.0"] = "{}"; // Break the tag, so that only the digest works.
  expect(await download(`oci://${host}/charts`, { manifestDigest })).toEqual(archive);
});
