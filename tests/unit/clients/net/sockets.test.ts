import { spawn } from "node:child_process";
import { globSync, readFileSync } from "node:fs";
import { createServer } from "node:net";
import { afterEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { Kubernetes } from "../../../../lib/clients/kubernetes/client.ts";
import { httpFetch } from "../../../../lib/clients/net/http.ts";
import { proxyFor } from "../../../../lib/clients/net/proxy.ts";
import { canConnect, inspectTls, isTlsError } from "../../../../lib/clients/net/sockets.ts";
import { Talos } from "../../../../lib/clients/talos/client.ts";
import { listen, startHttpProxy } from "../../../support/proxies.ts";
import { ipv4, noCredentials, useProxy } from "./sockets.fixtures.ts";

afterEach(() => void vi.unstubAllEnvs());

const blockEventLoop = (ms: number) =>
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

test("a connection that succeeds while this process is busy does not time out", async () => {
  const port = await listen(createServer((socket) => socket.destroy()));
  const timeoutMs = 20;

  const result = await new Promise<boolean>((resolve) => {
    // After an immediate, the event loop runs expired timers before it handles any I/O.
    setImmediate(() => {
      resolve(canConnect(`https://127.0.0.1:${port}`, timeoutMs));
      process.nextTick(() => blockEventLoop(5 * timeoutMs));
    });
  });

  expect(result).toBe(true);
});

test("a peer has time to reply after this process was busy", async () => {
  const timeoutMs = 400;
  const server = createServer((socket) =>
    socket.once("data", () => {
      blockEventLoop(timeoutMs + 10);
      setTimeout(() => socket.end("This reply is not TLS."), 10);
    }),
  );
  const url = new URL(`https://127.0.0.1:${await listen(server)}`);
  await expect(inspectTls(url, timeoutMs)).rejects.toSatisfy(isTlsError);
});

test.each([
  ["10.0.0.1", "", true],
  ["127.9.0.1", "", false],
  ["[::1]", "", false],
  ["localhost", "", false],
  ["10.0.0.1", "*", false],
  ["10.0.0.1", "a.test, 10.0.0.0/8", false],
  ["10.0.0.1", "10.1.0.0/16,10.0.0.0/99,10.0.0.11,.1,::/0", true],
  ["10.0.0.1:6443", "10.0.0.1:6443", false],
  ["10.0.0.1:50000", "10.0.0.1:6443", true],
  ["[fd00::1]", "FD00:0::1", false],
  ["[fd00::1]", "[fd00::1]:443", false],
  ["[fd00::1]", "fd00::/8", false],
  ["a.test", "a.test", false],
  ["b.a.test", "a.test", false],
  ["ba.test", "a.test", true],
  ["a.test", ".a.test", true],
  ["b.a.test", "*.a.test", false],
])("https://%s with NO_PROXY=%j uses the proxy: %s", (host, NO_PROXY, expected) => {
  const proxy = proxyFor(new URL(`https://${host}`), { https_proxy: "proxy:3128", NO_PROXY });
  expect(proxy?.href).toBe(expected ? "http://proxy:3128/" : undefined);
});

test("HTTP_PROXY and ALL_PROXY do not apply to TLS connections", () => {
  expect(proxyFor(new URL("https://a.test"), { HTTP_PROXY: "p", ALL_PROXY: "p" })).toBeUndefined();
});

test.each(["socks4", "socks5h"])(
  "a %s proxy, which talosctl cannot use, is refused",
  async (scheme) => {
    useProxy(`${scheme}://127.0.0.1:1`);
    await expect(new Talos(noCredentials).probe(ipv4)).rejects.toThrow("socks5://");
  },
);

describe.each(["socks5", "http"])("through a %s proxy", (scheme) => {
  test("a silent proxy times out", async () => {
    useProxy(`${scheme}://127.0.0.1:${await listen(createServer())}`);
    await expect(new Kubernetes(ipv4, noCredentials).get("/", 100)).rejects.toThrow("timed out");
  });
});

test("plain HTTP is sent to an HTTP proxy without a tunnel", async () => {
  // This proxy opens no tunnels, and answers a plain request with its URL.
  useProxy(await startHttpProxy(() => undefined));
  const url = "http://factory.invalid/schematics";
  expect(await (await httpFetch(url)).text()).toBe(url);
});

test("only the proxy-aware modules open connections", () => {
  const opensConnection =
    /\bfetch\(|"node:http[s2]?"|\b(connect|createConnection)\b.*"node:(net|tls)"/;
  const files = globSync("{cli,components,lib}/**/*.ts").filter((file) =>
    opensConnection.test(readFileSync(file, "utf8")),
  );
  expect(files.sort()).toEqual([
    "lib/clients/net/http.ts",
    "lib/clients/net/sockets.ts",
    // It speaks HTTP/2 on a socket from sockets.ts.
    "lib/clients/talos/connection.ts",
  ]);
});

test("the Pulumi program connects to its engine without the proxy", async () => {
  const destination = Promise.withResolvers<string>();
  const engine = await listen(createServer(() => destination.resolve("engine")));
  const proxy = await listen(createServer(() => destination.resolve("proxy")));
  const program = `const { Client, credentials } = require("@grpc/grpc-js");
    new Client("127.0.0.1:${engine}", credentials.createInsecure())
      .waitForReady(Date.now() + 9e4);`;

  // check-nodejs.mjs is preloaded into the Pulumi program, and exempts loopback from the proxy.
  const child = spawn(process.execPath, ["--import=./lib/util/check-nodejs.mjs", "-e", program], {
    env: { https_proxy: `http://127.0.0.1:${proxy}` },
  });
  onTestFinished(() => void child.kill());

  expect(await destination.promise).toBe("engine");
});
