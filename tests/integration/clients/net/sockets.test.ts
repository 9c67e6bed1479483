import { createServer as createHttpServer } from "node:http";
import { createSecureServer } from "node:http2";
import { createServer } from "node:net";
import { join } from "node:path";
import { execa } from "execa";
import { afterEach, describe, expect, test, vi } from "vitest";
import { Kubernetes } from "../../../../lib/clients/kubernetes/client.ts";
import { httpFetch } from "../../../../lib/clients/net/http.ts";
import { canConnect } from "../../../../lib/clients/net/sockets.ts";
import { Talos } from "../../../../lib/clients/talos/client.ts";
import { packageScript } from "../../../../lib/util/paths.ts";
import {
  createCa,
  createServerCertificate,
  type Identity,
  pemOf,
} from "../../../support/certificates.ts";
import { loopbackAddresses } from "../../../support/loopback.ts";
import { project } from "../../../support/project.ts";
import { listen, startHttpProxy, startSocksProxy } from "../../../support/proxies.ts";
import {
  absent,
  impostor,
  ipv4,
  ipv6,
  noCredentials,
  useProxy,
} from "../../../unit/clients/net/sockets.fixtures.ts";

const loopback = loopbackAddresses.behindProxy;
const route = (host: string) => (host === absent ? undefined : loopback);

afterEach(() => void vi.unstubAllEnvs());

/**
 * Serves mutual TLS on the ports of Kubernetes and Talos, and returns the credentials. The server
 * and the client share one certificate.
 *
 * @param root - The CA that issues the cluster's CA, which is otherwise self-signed.
 */
async function startNode(root?: Identity) {
  const ca = await createCa("O=cluster", root);
  const { cert, key } = await createServerCertificate([ipv4, ipv6, loopback, "127.0.0.1"], ca);
  const tls = {
    key,
    cert,
    ca: (root ? [ca, root] : [ca]).map(pemOf),
    requestCert: true,
    rejectUnauthorized: false,
    allowHTTP1: true,
  };
  for (const port of [6443, 50000]) {
    const server = createSecureServer(tls, ({ socket }, response) =>
      response.end("authorized" in socket && socket.authorized ? "ok" : "anonymous"),
    );
    await listen(server, loopback, port);
  }
  return { ca: btoa(pemOf(ca)), crt: btoa(cert), key: btoa(key) };
}

describe.each([
  ["socks5", startSocksProxy],
  ["http", startHttpProxy],
])("through a %s proxy", (_, startProxy) => {
  test.each([ipv4, ipv6])("every client reaches %s", async (address) => {
    useProxy((await startProxy(route, "ada:p@ss")).replace("//", "//ada:p%40ss@"));
    const credentials = await startNode();
    const api = new Kubernetes(address, credentials);

    expect(await api.get("/readyz")).toBe("ok");
    expect(await api.certificateNames()).toContain(address);
    expect(await new Talos(credentials).probe(address)).toBe("trusted");
  });

  test("the certificate must name the destination, not the proxy", async () => {
    useProxy(await startProxy(route));
    const credentials = await startNode();
    await expect(new Kubernetes(impostor, credentials).get("/")).rejects.toThrow("altnames");
    expect(await new Talos(credentials).probe(impostor)).toBe("untrusted");
  });

  test("probes tell a running machine from an absent one", async () => {
    useProxy(await startProxy(route));
    const credentials = await startNode();
    expect(await canConnect(`https://[${ipv6}]:6443`)).toBe(true);
    expect(await canConnect(`https://${absent}:6443`)).toBe(false);
    expect(await new Talos(credentials).probe(absent)).toBe("unreachable");
  });

  test("a failed login names the proxy without its password", async () => {
    const proxy = await startProxy(route, "ada:right");
    useProxy(proxy.replace("//", "//ada:hunter2@"));
    const error = await new Kubernetes(ipv4, noCredentials).get("/").catch(String);
    expect(error).toMatch(new RegExp(`proxy ${proxy}: .*Authentication`));
    expect(error).not.toContain("hunter2");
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

test.each([
  ["without a proxy", loopback, async () => ""],
  ["through a SOCKS proxy", ipv4, startSocksProxy],
  ["through an HTTP proxy", `[${ipv6}]`, startHttpProxy],
])("the error for an unknown CA has advice that works %s", async (_, host, startProxy) => {
  useProxy(await startProxy(route));
  const { ca } = await startNode();
  const url = `https://${host}:6443`;
  await expect(httpFetch(url)).rejects.toThrow("set NODE_EXTRA_CA_CERTS");

  const env = { NODE_EXTRA_CA_CERTS: join(project({ "ca.pem": atob(ca) }), "ca.pem") };
  const script = `import { httpFetch } from "${packageScript("lib/clients/net/http.ts")}";
    console.log(await (await httpFetch("${url}")).text());`;
  expect((await execa(process.execPath, ["--eval", script], { env })).stdout).toBe("anonymous");
});

test("a cluster's CA is trusted even if another CA has issued it", async () => {
  const credentials = await startNode(await createCa("O=company"));
  expect(await new Talos(credentials).probe(loopback)).toBe("trusted");
  expect(await new Kubernetes(loopback, credentials).get("/readyz")).toBe("ok");
});

test("another cluster is not trusted, although its CA has the same issuer", async () => {
  const root = await createCa("O=company");
  const ca = btoa(pemOf(await createCa("O=cluster", root)));
  const credentials = { ...(await startNode(root)), ca };
  expect(await new Talos(credentials).probe(loopback)).toBe("untrusted");
  await expect(new Kubernetes(loopback, credentials).get("/readyz")).rejects.toThrow("certificate");
});
