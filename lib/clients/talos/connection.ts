/** Opens an HTTP/2 connection for gRPC, on the same route as all other connections (net/sockets.ts). */

import { once } from "node:events";
import { connect } from "node:http2";
import type { ConnectionOptions } from "node:tls";
import type { Transport } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { openConnection } from "../net/sockets.ts";

/** The limit for the answers on one connection. It is Talos's own limit for one message. */
export const maxAnswerBytes = 32 * 2 ** 20;

/**
 * Connects to a gRPC server. The connection is never reopened.
 *
 * @param signal - Closes the connection, also while it is being opened.
 */
export async function openTransport(
  url: URL,
  tls: ConnectionOptions,
  signal: AbortSignal,
): Promise<Transport> {
  const socket = await openConnection(url, { signal, tls: { ...tls, ALPNProtocols: ["h2"] } });
  // In TLS 1.3, a server rejects a client's certificate after the handshake. A client that has
  // written by then often sees a broken pipe instead of the reason, so let the server speak first.
  await once(socket, "readable", { signal });

  // With the default window, a log would take one round trip for every 64 kB.
  const settings = { initialWindowSize: maxAnswerBytes, enablePush: false };
  const session = connect(url, { createConnection: () => socket, settings });
  session.setLocalWindowSize(maxAnswerBytes);
  // Each request gets the session's error too.
  session.on("error", () => {});

  let receivedBytes = 0;
  const count = (chunk: Buffer) => {
    receivedBytes += chunk.length;
    if (receivedBytes > maxAnswerBytes) session.destroy(new Error("the answer is too large"));
  };
  return createGrpcTransport({
    baseUrl: url.origin,
    readMaxBytes: maxAnswerBytes,
    acceptCompression: [],
    // The library's own session manager can use no proxy, and keeps its connection open.
    sessionManager: {
      authority: url.origin,
      request: async (method, path, headers) =>
        session
          .request({ ...headers, ":method": method, ":path": path })
          // Without a reader, Node.js discards an answer that is complete before the library reads.
          .on("readable", () => {})
          .on("data", count),
      notifyResponseByteRead() {},
    },
  });
}
