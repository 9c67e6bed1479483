import { createServer, type RequestListener } from "node:http";
import { createRequire } from "node:module";
import { gzipSync } from "node:zlib";
import { afterEach, describe, expect, test, vi } from "vitest";
import { httpFetch } from "../../../../lib/clients/net/http.ts";
import { listen, startSocksProxy } from "../../../support/proxies.ts";
import { useProxy } from "./sockets.fixtures.ts";

afterEach(() => void vi.unstubAllEnvs());

/** undici's timeouts have a clock of their own. */
const clock: { tick(ms: number): void } = createRequire(import.meta.url)(
  "undici/lib/util/timers.js",
);

describe.each(["socks5", "http"])("through a %s proxy", (scheme) => {
  /** Returns the URL of a server that only the proxy reaches. The server is its own HTTP proxy. */
  async function serve(listener: RequestListener): Promise<string> {
    const port = await listen(createServer(listener));
    const proxy =
      scheme === "http"
        ? `http://127.0.0.1:${port}`
        : await startSocksProxy(() => "127.0.0.1", "ada:p@ss");
    useProxy(proxy.replace("//", "//ada:p%40ss@"));
    return `http://factory.invalid:${port}`;
  }

  test("a stalled download times out", { timeout: 15_000 }, async () => {
    const response = await httpFetch(await serve((_, answer) => answer.write("a")));
    // A timer starts at the first tick after it was set.
    clock.tick(0);
    clock.tick(301_000);
    await expect(response.text()).rejects.toMatchObject({ cause: { name: "BodyTimeoutError" } });
  });

  test("a redirected POST keeps its body", async () => {
    const url = await serve((request, answer) =>
      request.url?.endsWith("/new")
        ? request.pipe(answer)
        : answer.writeHead(308, { location: "/new" }).end(),
    );
    const response = await httpFetch(new Request(url, { method: "POST", body: "schematic" }));
    expect(response).toBeInstanceOf(Response);
    expect([response.url, await response.text()]).toEqual([`${url}/new`, "schematic"]);
  });

  test("a demand for a login is explained", async () => {
    const url = await serve((_, answer) => answer.writeHead(407).end());
    await expect(httpFetch(url)).rejects.toThrow("refused your login");
  });

  test("a compressed response is decoded", async () => {
    const url = await serve((_, answer) =>
      answer.setHeader("content-encoding", "gzip").end(gzipSync("content")),
    );
    expect(await (await httpFetch(url)).text()).toBe("content");
  });

  test("the proxy's password never goes through a tunnel", async () => {
    const url = await serve(({ headers }, answer) => answer.end(headers["proxy-authorization"]));
    const expected = scheme === "http" ? `Basic ${btoa("ada:p@ss")}` : "";
    expect(await (await httpFetch(url)).text()).toBe(expected);
  });

  test("a failure is not repeated, so that an offline fallback starts at once", async () => {
    const drop = vi.fn<RequestListener>((_, answer) => answer.destroy());
    await expect(httpFetch(await serve(drop))).rejects.toThrow();
    expect(drop).toHaveBeenCalledOnce();
  });

  test("the error of a refused connection shows the proxy", async () => {
    useProxy(`${scheme}://127.0.0.1:1`);
    await expect(httpFetch("https://factory.invalid")).rejects.toThrow(/^proxy .*ECONNREFUSED/);
  });
});
