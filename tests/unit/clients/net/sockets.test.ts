import "reflect-metadata"; // the x509 library needs this to be loaded first
import { spawn } from "node:child_process";
import { KeyObject, webcrypto } from "node:crypto";
import { globSync, readFileSync } from "node:fs";
import { createServer as createHttpServer } from "node:http";
import { createServer as createHttpsServer } from "node:https";
import { createServer } from "node:net";
import { join } from "node:path";
import * as x509 from "@peculiar/x509";
import { afterEach, describe, expect, onTestFinished, test, vi } from "vitest";
import { writeScript } from "../../../../lab/shell.ts";
import { Kubernetes } from "../../../../lib/clients/kubernetes/client.ts";
import { httpFetch } from "../../../../lib/clients/net/http.ts";
import { proxyFor } from "../../../../lib/clients/net/proxy.ts";
import { canConnect, inspectTls, isTlsError } from "../../../../lib/clients/net/sockets.ts";
import { Talosctl } from "../../../../lib/clients/talos/talosctl.ts";
import { project } from "../../../project.ts";
import { listen, startHttpProxy, startSocksProxy } from "../../../proxies.ts";

// TCP cannot connect to multicast addresses, so only the proxy reaches these. It routes all but
// `absent` to the test's server, whose certificate does not list `impostor`.
const [ipv4, ipv6, impostor, absent] = [
  "233.252.0.1",
  "ff0e::db8:0:1",
  "233.252.0.2",
  "233.252.0.3",
];
const loopback = "127.201.0.1";
const route = (host: string) => (host === absent ? undefined : loopback);
const noCredentials = { ca: "", crt: "", key: "" };

function useProxy(url: string): void {
  for (const name of ["HTTPS_PROXY", "HTTP_PROXY"]) vi.stubEnv(name, url);
  for (const name of ["NO_PROXY", "no_proxy"]) vi.stubEnv(name, "");
}
afterEach(() => void vi.unstubAllEnvs());

/** Serves mutual TLS on the ports of Kubernetes and Talos, and returns the credentials. */
async function startNode({ requiresCertificate = false } = {}) {
  const signingAlgorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
  const keys = await webcrypto.subtle.generateKey(signingAlgorithm, true, ["sign", "verify"]);
  const names = [ipv4, ipv6, "127.0.0.1"].map((value) => ({ type: "ip" as const, value }));
  const certificate = await x509.X509CertificateGenerator.createSelfSigned(
    { keys, signingAlgorithm, extensions: [new x509.SubjectAlternativeNameExtension(names)] },
    webcrypto as never,
  );
  const cert = certificate.toString("pem");
  const key = String(KeyObject.from(keys.privateKey).export({ format: "pem", type: "pkcs8" }));
  const tls = {
    key,
    cert,
    ca: cert,
    requestCert: true,
    rejectUnauthorized: requiresCertificate,
    ALPNProtocols: ["h2"],
  };
  for (const port of [6443, 50000]) {
    const server = createHttpsServer(tls, ({ socket }, response) =>
      response.end("authorized" in socket && socket.authorized ? "ok" : "anonymous"),
    );
    await listen(server, loopback, port);
  }
  return { ca: btoa(cert), crt: btoa(cert), key: btoa(key) };
}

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

test.each([
  { requiresCertificate: true, kind: "untrusted" },
  { requiresCertificate: false, kind: "unavailable" },
])(
  "a broken pipe is $kind if a client certificate is required: $requiresCertificate",
  async ({ requiresCertificate, kind }) => {
    const folder = project();
    writeScript(join(folder, "talosctl"), [
      "echo 'error getting server version: write tcp: write: broken pipe' >&2; exit 1",
    ]);
    vi.stubEnv("PATH", folder);
    const talos = new Talosctl(await startNode({ requiresCertificate }));
    await expect(talos.maintenanceStage(loopback)).rejects.toMatchObject({ kind });
  },
);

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
    await expect(new Talosctl(noCredentials).probe(ipv4)).rejects.toThrow("socks5://");
  },
);

describe.each([
  ["socks5", startSocksProxy],
  ["http", startHttpProxy],
])("through a %s proxy", (scheme, startProxy) => {
  test.each([ipv4, ipv6])("every client reaches %s", async (address) => {
    useProxy((await startProxy(route, "ada:p@ss")).replace("//", "//ada:p%40ss@"));
    const credentials = await startNode();
    const api = new Kubernetes(address, credentials);

    expect(await api.get("/readyz")).toBe("ok");
    expect(await api.certificateNames()).toContain(address);
    expect(await new Talosctl(credentials).probe(address)).toBe("trusted");
  });

  test("the certificate must name the destination, not the proxy", async () => {
    useProxy(await startProxy(route));
    const credentials = await startNode();
    await expect(new Kubernetes(impostor, credentials).get("/")).rejects.toThrow("altnames");
    expect(await new Talosctl(credentials).probe(impostor)).toBe("untrusted");
  });

  test("probes tell a running machine from an absent one", async () => {
    useProxy(await startProxy(route));
    const credentials = await startNode();
    expect(await canConnect(`https://[${ipv6}]:6443`)).toBe(true);
    expect(await canConnect(`https://${absent}:6443`)).toBe(false);
    expect(await new Talosctl(credentials).probe(absent)).toBe("unreachable");
  });

  test("a failed login names the proxy without its password", async () => {
    const proxy = await startProxy(route, "ada:right");
    useProxy(proxy.replace("//", "//ada:hunter2@"));
    const error = await new Kubernetes(ipv4, noCredentials).get("/").catch(String);
    expect(error).toMatch(new RegExp(`proxy ${proxy}: .*Authentication`));
    expect(error).not.toContain("hunter2");
  });

  test("a silent proxy times out", async () => {
    useProxy(`${scheme}://127.0.0.1:${await listen(createServer())}`);
    await expect(new Kubernetes(ipv4, noCredentials).get("/", 100)).rejects.toThrow("timed out");
  });

  test("a silent destination times out", async () => {
    useProxy(await startProxy(route));
    await listen(createServer(), loopback, 6443);
    await expect(new Kubernetes(ipv4, noCredentials).get("/", 200)).rejects.toThrow("timed out");
  });
});

test("a download follows a redirect through the proxy, and drops its credentials", async () => {
  useProxy(await startSocksProxy(route));
  const server = createHttpServer(({ url, headers }, response) => {
    if (url === "/") response.writeHead(302, { location: `http://cdn.invalid:${port}/file` });
    response.end(JSON.stringify(headers));
  });
  const port: number = await listen(server, loopback);

  const response = await httpFetch(`http://factory.invalid:${port}`, {
    headers: { authorization: "secret" },
  });

  const received = await response.json();
  expect(received).toMatchObject({ host: `cdn.invalid:${port}` });
  expect(received).not.toHaveProperty("authorization");
});

test("plain HTTP is sent to an HTTP proxy without a tunnel", async () => {
  // This proxy opens no tunnels, and answers a plain request with its URL.
  useProxy(await startHttpProxy(() => undefined));
  const url = "http://factory.invalid/schematics";
  expect(await (await httpFetch(url)).text()).toBe(url);
});

test("only the two proxy-aware modules open connections", () => {
  const opensConnection =
    /\bfetch\(|"node:http[s2]?"|\b(connect|createConnection)\b.*"node:(net|tls)"/;
  const files = globSync("{cli,components,lib}/**/*.ts").filter((file) =>
    opensConnection.test(readFileSync(file, "utf8")),
  );
  expect(files.sort()).toEqual(["lib/clients/net/http.ts", "lib/clients/net/sockets.ts"]);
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
