/**
 * Speaks gRPC on one HTTP/2 connection, which takes the same route as all others (net/sockets.ts).
 * contributing/decisions.md explains why no library does this.
 *
 * @see https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md
 */

import { once } from "node:events";
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from "node:http2";
import { unescape as percentDecode } from "node:querystring";
import type { ConnectionOptions } from "node:tls";
import { openConnection } from "../net/sockets.ts";

/** The limit for a whole answer. It is Talos's own limit for one message. */
export const maxAnswerBytes = 32 * 2 ** 20;
/** Millions of empty messages would stay within the limit on bytes. */
const maxMessages = 200_000;
/** Each message follows one byte for compression, which is off, and four for its length. */
const prefixBytes = 5;

/** A complete answer. */
interface Answer {
  /** The gRPC status code, which is zero for success. */
  readonly code: number;
  /** The server's description of an error. */
  readonly reason: string;
  readonly messages: readonly Uint8Array[];
}

/**
 * Calls the method at `path` with one encoded message. It has no deadline of its own.
 *
 * @throws {Error} If the answer is incomplete, damaged or too large.
 */
export type Send = (
  path: string,
  message: Uint8Array,
  metadata?: Readonly<Record<string, string>>,
) => Promise<Answer>;

/**
 * Connects to a gRPC server. The connection is never reopened.
 *
 * @param signal - Closes the connection, also while it is being opened.
 */
export async function openGrpc(
  url: URL,
  tls: ConnectionOptions,
  signal: AbortSignal,
): Promise<Send> {
  const socket = await openConnection(url, { signal, tls: { ...tls, ALPNProtocols: ["h2"] } });
  // In TLS 1.3, a server rejects a client's certificate after the handshake. A client that has
  // written by then often sees a broken pipe instead of the reason, so let the server speak first.
  await once(socket, "readable", { signal });

  // With the default window, a log would take one round trip for every 64 kB.
  const settings = { initialWindowSize: maxAnswerBytes, enablePush: false };
  // Each call gets the session's error too.
  const session = connect(url, { createConnection: () => socket, settings }).on("error", () => {});
  session.setLocalWindowSize(maxAnswerBytes);
  return (path, message, metadata) => exchange(session, { ...metadata, ":path": path }, message);
}

async function exchange(
  session: ClientHttp2Session,
  headers: Record<string, string>,
  message: Uint8Array,
): Promise<Answer> {
  const grpc = { ":method": "POST", "content-type": "application/grpc", te: "trailers" };
  const stream = session.request({ ...grpc, ...headers });
  const chunks: Buffer[] = [];
  let bytes = 0;
  stream.on("data", (chunk: Buffer) => {
    bytes += chunk.length;
    if (bytes > maxAnswerBytes) stream.destroy(new Error("the answer is too large"));
    else chunks.push(chunk);
  });
  // An answer without messages has its status in the headers, and any other in the trailers.
  let lastFields: IncomingHttpHeaders = {};
  for (const event of ["response", "trailers"]) stream.on(event, (fields) => (lastFields = fields));

  const request = Buffer.concat([Buffer.alloc(prefixBytes), message]);
  request.writeUInt32BE(message.length, 1);
  await once(stream.end(request), "close");

  const code = Number.parseInt(String(lastFields["grpc-status"]), 10);
  // When a connection is lost, Node.js discards the data that it has not delivered yet.
  if (Number.isNaN(code) || !stream.readableEnded) throw new Error("the answer is incomplete");
  const reason = percentDecode(String(lastFields["grpc-message"] ?? ""));
  return { code, reason, messages: splitMessages(Buffer.concat(chunks)) };
}

function splitMessages(body: Buffer): Buffer[] {
  const messages: Buffer[] = [];
  for (let rest = body; rest.length > 0;) {
    const end = rest.length < prefixBytes ? Infinity : prefixBytes + rest.readUInt32BE(1);
    if (rest[0] !== 0 || end > rest.length) throw new Error("the answer is damaged");
    if (messages.length === maxMessages) throw new Error("the answer is too large");
    messages.push(rest.subarray(prefixBytes, end));
    rest = rest.subarray(end);
  }
  return messages;
}
