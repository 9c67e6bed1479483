/** HTTP requests that honor HTTPS_PROXY, HTTP_PROXY and NO_PROXY. */
import type { IncomingMessage, OutgoingHttpHeaders } from "node:http";
import { request as httpsRequest, type RequestOptions } from "node:https";
import { Readable } from "node:stream";
import type { SecureContextOptions } from "node:tls";
import { hasProxy, isSocks, proxyFor, proxyHeaders } from "./proxy.ts";
import { httpRequest, openConnection, openDirect } from "./sockets.ts";

const maxRedirects = 10;

/** One HTTP request, without its URL. */
export interface HttpRequest {
  readonly method: string;
  readonly headers: OutgoingHttpHeaders;
  readonly body?: string | Buffer;
  readonly signal?: AbortSignal;
  /** The CA and client certificate for the destination. They are never used for the proxy. */
  readonly tls?: SecureContextOptions;
}

/** Sends one request, and resolves when the response headers arrive. It follows no redirect. */
export async function sendRequest(url: URL, request: HttpRequest): Promise<IncomingMessage> {
  const { method, body, signal, tls } = request;
  const route = await openRoute(url, request);
  const headers = {
    host: url.host,
    // Without a length, Node.js sends the body of a DELETE unframed, and the server ignores it.
    ...(body?.length ? { "content-length": Buffer.byteLength(body) } : {}),
    ...request.headers,
    ...route.headers,
  } as OutgoingHttpHeaders;

  const send = url.protocol === "https:" ? httpsRequest : httpRequest;
  return new Promise((resolve, reject) => {
    send(url, { ...tls, ...route, method, headers, signal }, resolve)
      .on("error", reject)
      .end(body);
  });
}

/** Returns the options that send a request through its proxy, if it has one. */
async function openRoute(url: URL, { signal, tls }: HttpRequest): Promise<RequestOptions> {
  const proxy = proxyFor(url);
  if (!proxy) return {};

  // HTTP proxies forward plain requests themselves, and usually refuse tunnels to port 80.
  if (url.protocol === "http:" && !isSocks(proxy)) {
    const socket = await openDirect(proxy, { signal });
    return { createConnection: () => socket, path: url.href, headers: proxyHeaders(proxy) };
  }
  const socket = await openConnection(url, { signal, tls });
  return { createConnection: () => socket };
}

/**
 * Use this instead of `fetch`, which ignores the proxy variables. While a proxy is set, only GET
 * and HEAD requests follow redirects, and responses are not compressed.
 */
export function httpFetch(input: string | URL | Request, init?: RequestInit): Promise<Response> {
  return hasProxy() ? fetchWithProxy(input, init) : fetch(input, init);
}

async function fetchWithProxy(input: string | URL | Request, init?: RequestInit) {
  const request = new Request(input, init);
  const { method } = request;
  // A Request's own signal stops following the caller's once the Request is garbage-collected.
  const signal = init?.signal ?? request.signal;
  const body = Buffer.from(await request.arrayBuffer());
  const headers: OutgoingHttpHeaders = {
    "user-agent": "phoebe",
    ...Object.fromEntries(request.headers),
  };
  const followsRedirects = request.redirect === "follow" && ["GET", "HEAD"].includes(method);

  let url = new URL(request.url);
  for (let redirects = 0; redirects <= maxRedirects; redirects++) {
    const message = await sendRequest(url, { method, headers, body, signal });
    const location = redirectLocation(message);
    if (!location || !followsRedirects) return toResponse(url, message);

    message.destroy();
    const next = new URL(location, url);
    if (next.origin !== url.origin) delete headers.authorization;
    url = next;
  }
  throw new Error(`more than ${maxRedirects} redirects`);
}

function redirectLocation({ statusCode = 0, headers }: IncomingMessage): string | undefined {
  return [301, 302, 303, 307, 308].includes(statusCode) ? headers.location : undefined;
}

function toResponse(url: URL, message: IncomingMessage): Response {
  const { statusCode: status = 0, statusMessage: statusText } = message;
  const headers = Object.entries(message.headersDistinct).flatMap(([name, values = []]) =>
    values.map((value): [string, string] => [name, value]),
  );
  const hasBody = ![204, 205, 304].includes(status);
  if (!hasBody) message.resume();

  const body = hasBody ? (Readable.toWeb(message) as ReadableStream) : null;
  const response = new Response(body, { status, statusText, headers });
  return Object.defineProperty(response, "url", { value: url.href });
}
