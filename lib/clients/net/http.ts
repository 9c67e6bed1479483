/** HTTP requests that honor HTTPS_PROXY, HTTP_PROXY and NO_PROXY. */
import type { IncomingMessage, OutgoingHttpHeaders } from "node:http";
import { request as httpsRequest } from "node:https";
import type { SecureContextOptions } from "node:tls";
import type { buildConnector, Dispatcher } from "undici";
import { UserError } from "../../util/errors.ts";
import { hasProxy, isSocks, proxyFor, proxyHeaders } from "./proxy.ts";
import { assertRealHost, openConnection, openDirect } from "./sockets.ts";

/** How long a proxy may be silent. undici allows a server the same time. */
const proxyTimeoutMs = 300_000;

/** Matches OpenSSL's reasons for rejecting a certificate whose CA it does not know. */
const unknownCa = /self.signed certificate|unable to (get|verify) [\w ]+ certificate/;

/** One HTTP request, without its URL. */
export interface HttpRequest {
  readonly method: string;
  readonly headers: OutgoingHttpHeaders;
  readonly body?: string | Buffer;
  readonly signal?: AbortSignal;
  /** The CA and client certificate for the destination. They are never used for the proxy. */
  readonly tls?: SecureContextOptions;
}

/** Sends one HTTPS request, and resolves when the response headers arrive. It follows no redirect. */
export async function sendRequest(url: URL, request: HttpRequest): Promise<IncomingMessage> {
  assertRealHost(url);
  const { method, body, signal, tls } = request;
  const tunnel = proxyFor(url) && (await openConnection(url, { signal, tls }));
  const route = tunnel && { createConnection: () => tunnel };
  const headers = {
    host: url.host,
    // Without a length, Node.js sends the body of a DELETE unframed, and the server ignores it.
    ...(body?.length ? { "content-length": Buffer.byteLength(body) } : {}),
    ...request.headers,
  };

  return new Promise((resolve, reject) => {
    httpsRequest(url, { ...tls, ...route, method, headers, signal }, resolve)
      .on("error", reject)
      .end(body);
  });
}

/**
 * Use this instead of `fetch`, which ignores the proxy variables. It makes one attempt, so that a
 * caller with an offline fallback does not wait. The other callers add `withRetries`.
 *
 * @throws {UserError} If a certificate's CA is unknown. Other failures are plain errors.
 */
export async function httpFetch(
  input: string | URL | Request,
  init?: RequestInit,
): Promise<Response> {
  try {
    return await (hasProxy() ? fetchWithProxy(input, init) : fetch(input, init));
  } catch (error) {
    if (!unknownCa.test(String((error as Error).cause ?? error))) throw error;
    const { host } = new URL(input instanceof Request ? input.url : input);
    throw new UserError(
      `The connection to ${host} has a certificate from an unknown CA. If that is your company's ` +
        "CA, set NODE_EXTRA_CA_CERTS to the path of its PEM file.",
    );
  }
}

/**
 * Calls undici's `fetch`, because that of Node.js may not suit this version's dispatcher. The request
 * and the response are converted, since 1Password's SDK needs the global classes.
 */
async function fetchWithProxy(input: string | URL | Request, init?: RequestInit) {
  const undici = await import("undici");
  const request = new Request(input, init);
  const { url, method, redirect } = request;
  // A Request's own signal stops following the caller's once the Request is garbage-collected.
  const signal = init?.signal ?? request.signal;
  const headers = { "user-agent": "phoebe", ...Object.fromEntries(request.headers) };
  const body = request.body && (await request.blob());
  const dispatcher = new undici.Agent({ connect: connectorFor(signal) }).compose(forwardPlainHttp);

  const response = await undici
    .fetch(url, { method, headers, body, redirect, signal, dispatcher })
    .catch((error) => {
      // The error itself only says "fetch failed". undici gives no reason for the status 407.
      if (error.cause?.message === "")
        throw new Error("the proxy may have refused your login: check HTTP_PROXY");
      throw error.cause?.message ? error.cause : error;
    });
  const { status, statusText } = response;
  const copy = new Response(response.body, { status, statusText, headers: [...response.headers] });
  // undici cancels an unread body once its response is garbage-collected, so the copy refers to it.
  return Object.defineProperty(copy, "url", { get: () => response.url });
}

/**
 * Returns the proxy that takes a URL's requests without a tunnel, if any. HTTP proxies forward plain
 * requests themselves, and usually refuse tunnels to port 80.
 */
function forwardingProxyFor(url: URL): URL | undefined {
  const proxy = proxyFor(url);
  return proxy && url.protocol === "http:" && !isSocks(proxy) ? proxy : undefined;
}

/** Returns a function that opens undici's connections on the same routes as all others. */
function connectorFor(signal: AbortSignal): buildConnector.connector {
  const options = { signal, timeoutMs: proxyTimeoutMs };
  return ({ protocol, host }, done) => {
    const url = new URL(`${protocol}//${host}`);
    const proxy = forwardingProxyFor(url);
    (proxy ? openDirect(proxy, options) : openConnection(url, options)).then(
      (socket) => done(null, socket),
      (error) => done(error, null),
    );
  };
}

/** Gives a forwarding proxy what it needs: the whole URL, and its credentials. */
const forwardPlainHttp: Dispatcher.DispatcherComposeInterceptor = (send) => (request, handler) => {
  const { origin = "", path } = request;
  const proxy = forwardingProxyFor(new URL(origin));
  if (!proxy) return send(request, handler);
  const headers = { ...(request.headers as Record<string, string>), ...proxyHeaders(proxy) };
  return send({ ...request, path: `${origin}${path}`, headers }, handler);
};
