import { execFileSync, spawnSync } from "node:child_process";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { readdirSync, readFileSync } from "node:fs";
import { createServer, type ServerResponse } from "node:http";
import { join } from "node:path";
import { execa } from "execa";
import { expect, onTestFinished, test, vi } from "vitest";
import { downloadInto } from "../../../../lib/clients/net/download.ts";
import { packageScript } from "../../../../lib/util/paths.ts";
import { sha256 } from "../../../../lib/util/strings.ts";
import { project } from "../../../support/project.ts";
import { listen } from "../../../support/proxies.ts";

type Failure = (response: ServerResponse) => void;

const failures = {
  unavailable: (response) => response.writeHead(503).end(),
  "rate-limited": (response) => response.writeHead(429).end(),
  disconnected: (response) => response.destroy(),
  "cut off halfway": (response) =>
    response.writeHead(200, { "content-length": 100 }).write("a", () => response.destroy()),
} satisfies Record<string, Failure>;

/** Publishes a file. The first requests for it meet the failures, in order. */
async function publish(name: string, content: string | Buffer, ...failing: Failure[]) {
  const requests: string[] = [];
  const server = createServer(({ url = "" }, response) => {
    if (url.endsWith(".sha256")) return response.end(sha256(content));
    const fail = failing[requests.push(url) - 1];
    return fail ? fail(response) : response.end(content);
  });
  const url = `http://127.0.0.1:${await listen(server)}/${name}`;
  return { download: { url, checksumsUrl: `${url}.sha256` }, requests };
}

test.each(Object.entries(failures))("a download that is %s is tried again", async (_, failure) => {
  const { download } = await publish("tool", "content", failure, failure);
  const folder = project();
  await downloadInto(folder, download, [0, 0]);
  expect(readFileSync(join(folder, "tool"), "utf8")).toBe("content");
});

test("a download whose connection is refused is tried again", async () => {
  const server = createServer();
  const url = `http://127.0.0.1:${await listen(server)}/tool`;
  server.close();
  const refused = vi.fn();
  subscribe("undici:client:connectError", refused);
  onTestFinished(() => void unsubscribe("undici:client:connectError", refused));

  const download = { url, checksumsUrl: url };
  await expect(downloadInto(project(), download, [0, 0])).rejects.toThrow("ECONNREFUSED");
  expect(refused).toHaveBeenCalledTimes(3);
});

test("a download that keeps failing names its URL and the cause, and leaves no file", async () => {
  const { unavailable } = failures;
  const { download } = await publish("tool", "content", unavailable, unavailable);
  const folder = project();
  await expect(downloadInto(folder, download, [0])).rejects.toThrow(`${download.url}: HTTP 503`);
  expect(readdirSync(folder).filter((name) => name.startsWith("tool"))).toEqual([]);
});

test.each<[string, Failure]>([
  ["HTTP 404", (response) => response.writeHead(404).end()],
  ["HTTP 403", (response) => response.writeHead(403).end()],
  ["Checksum mismatch", (response) => response.end("forged")],
])("%s is final", async (message, failure) => {
  const { download, requests } = await publish("tool", "content", failure);
  await expect(downloadInto(project(), download, [0])).rejects.toThrow(message);
  expect(requests).toHaveLength(1);
});

const hasUserNamespaces = spawnSync("unshare", ["--map-root-user", "true"]).status === 0;

test.runIf(hasUserNamespaces)(
  "root in a rootless container unpacks an archive whose owner does not exist there",
  async () => {
    const source = project({ "release/tool": "content" });
    const archive = execFileSync("tar", ["-cz", "--owner=528287", "-C", source, "release"]);
    const { download } = await publish("tool.tar.gz", archive);
    const folder = project();
    const script = `import { downloadInto } from "${packageScript("lib/clients/net/download.ts")}";
      await downloadInto(...${JSON.stringify([folder, download])});`;
    await execa("unshare", ["--map-root-user", process.execPath, "--eval", script]);
    expect(readFileSync(join(folder, "tool"), "utf8")).toBe("content");
  },
);
