import { once } from "node:events";
import { createServer as createHttpsServer } from "node:https";
import { type AddressInfo, createServer } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { Kubernetes } from "../../../../lib/clients/kubernetes/client.ts";
import { ClusterClock } from "../../../../lib/clients/kubernetes/cluster-clock.ts";
import { createServerCertificate } from "../../../support/certificates.ts";
import { loopbackAddresses } from "../../../support/loopback.ts";

test("a request to an API server that never answers times out", async () => {
  const server = createServer(() => {}).listen(6443, loopbackAddresses.silentApiServer);
  onTestFinished(() => void server.close());
  await once(server, "listening");
  expect((server.address() as AddressInfo).port).toBe(6443);
  const kubernetes = new Kubernetes(loopbackAddresses.silentApiServer, {
    ca: "",
    crt: "",
    key: "",
  });
  await expect(kubernetes.get("/readyz", 300)).rejects.toThrow(
    `https://${loopbackAddresses.silentApiServer}:6443: timed out`,
  );
});

/** Starts an API server with a status and a body for each path, and returns a client for it. */
async function serve(
  address: string,
  answers: Record<string, [number, string]>,
  clock?: ClusterClock,
) {
  const { cert, key } = await createServerCertificate([address]);
  const server = createHttpsServer({ key, cert }, ({ url = "" }, response) => {
    const [status, text] = answers[url] ?? [404, "{}"];
    if (status === 429) answers[url] = [200, "warm"];
    response.writeHead(status, status === 429 ? { "retry-after": "1" } : {}).end(text);
  }).listen(6443, address);
  onTestFinished(() => void server.close());
  await once(server, "listening");
  return new Kubernetes(
    address,
    {
      ca: Buffer.from(cert).toString("base64"),
      crt: "",
      key: "",
    },
    undefined,
    clock,
  );
}

test("only the API server's own answer sets the cluster's clock, and not a proxied one", async () => {
  const clock = new ClusterClock({ now: () => 0 });
  const proxied = "/api/v1/namespaces/apps/pods/web/proxy/readyz";
  const kubernetes = await serve(
    loopbackAddresses.proxyingApiServer,
    { "/readyz": [500, ""], [proxied]: [200, "ok"] },
    clock,
  );
  await kubernetes.get(proxied);
  expect(clock.now()).toBe(0);
  await expect(kubernetes.get("/readyz")).rejects.toThrow("500");
  expect(Math.abs(clock.now() - Date.now() / 1000)).toBeLessThan(30);
});

test("an answer has no line breaks, unless it is read verbatim", async () => {
  const object = { message: "a\nb" };
  const kubernetes = await serve(loopbackAddresses.multilineApiServer, {
    "/object": [200, JSON.stringify(object)],
    "/text": [200, "a\nb"],
    "/denied": [403, JSON.stringify(object)],
  });
  expect(await kubernetes.get("/object")).toEqual({ message: "a b" });
  expect(await kubernetes.find("/object")).toEqual({ message: "a b" });
  expect(await kubernetes.get("/text")).toBe("a b");
  await expect(kubernetes.find("/denied", { verbatim: true })).rejects.toThrow("403: a b");
  expect(await kubernetes.find("/object", { verbatim: true })).toEqual(object);
});

test("an error quotes the API server, and only a 404 means that an object is absent", async () => {
  const kubernetes = await serve(loopbackAddresses.failingApiServer, {
    "/api/v1/nodes": [
      403,
      JSON.stringify({ kind: "Status", message: 'nodes is forbidden: User "x" cannot list it' }),
    ],
    "/garbled": [200, "{canary"],
    "/refused": [500, "{not JSON"],
    "/cold": [429, "storage is (re)initializing"],
    "/readyz": [500, "[+]ping ok\n[-]etcd failed: reason withheld\nreadyz check failed\n"],
  });
  await expect(kubernetes.find("/api/v1/nodes")).rejects.toThrow(
    '/api/v1/nodes answers 403: nodes is forbidden: User "x" cannot list it',
  );
  await expect(kubernetes.get("/readyz")).rejects.toThrow("/readyz answers 500: etcd fails");
  expect(await kubernetes.find("/api/v1/nowhere")).toBeUndefined();
  expect(await kubernetes.get("/cold"), "a 429 is retried").toBe("warm");
  await expect(kubernetes.get("/garbled")).rejects.toThrow(
    /: \/garbled answers with invalid JSON$/,
  );
  await expect(kubernetes.get("/refused")).rejects.toMatchObject({ status: 500 });
});
