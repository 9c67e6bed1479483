/** Proxy servers for tests. They listen on loopback, and stop when the test ends. */
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { type Duplex, pipeline } from "node:stream";
import ipaddr from "ipaddr.js";
import { onTestFinished } from "vitest";
import { hostOf } from "../../lib/util/address.ts";

/** Maps a requested host to a loopback address, or to undefined if it is unreachable. */
export type Router = (host: string) => string | undefined | Promise<string | undefined>;

/** Listens until the test ends, and returns the port. By default, it picks a free one. */
export async function listen(server: Server, host = "127.0.0.1", port = 0): Promise<number> {
  const sockets = new Set<Socket>();
  server.on("connection", (socket) => sockets.add(socket.on("error", () => {})));
  onTestFinished(async () => {
    for (const socket of sockets) socket.destroy();
    await new Promise((resolve) => server.close(resolve));
  });
  await once(server.listen(port, host), "listening");
  return (server.address() as AddressInfo).port;
}

function forward(client: Duplex, host: string | undefined, port: number): void {
  if (host) pipeline(client, connect({ host, port, noDelay: true }), client, () => {});
  else client.destroy();
}

/**
 * Starts a SOCKS5 proxy and returns its URL. Like `ssh -D`, it confirms a tunnel before connecting.
 *
 * @param credentials - The required `user:password`, if any.
 * @see https://www.rfc-editor.org/rfc/rfc1928
 */
export async function startSocksProxy(route: Router, credentials?: string): Promise<string> {
  const serve = async (client: Socket) => {
    const exchange = async (...reply: number[]) => {
      client.write(Buffer.from(reply));
      return (await once(client, "data"))[0] as Buffer;
    };
    await once(client, "data");
    // Version 5, and the method: 2 is username and password, 0 is no authentication.
    let message = await exchange(5, credentials ? 2 : 0);
    // Version 1 of the login exchange (RFC 1929), and its status: 0 is success.
    if (credentials) message = await exchange(1, readLogin(message) === credentials ? 0 : 1);

    // Reply "succeeded", with the bound address 0.0.0.0:0.
    client.pause().write(Buffer.from([5, 0, 0, 1, 0, 0, 0, 0, 0, 0]));
    forward(client, await route(readHost(message)), message.readUInt16BE(message.length - 2));
  };
  const server = createServer({ noDelay: true }, (client) => {
    serve(client).catch(() => client.destroy());
  });
  return `socks5://127.0.0.1:${await listen(server)}`;
}

/** Parses a login message: version, username length, username, password length, password. */
function readLogin(message: Buffer): string {
  const userEnd = 2 + message.readUInt8(1);
  return `${message.subarray(2, userEnd)}:${message.subarray(userEnd + 1)}`;
}

/** Parses a CONNECT request. Byte 3 is the address type, and the last two bytes are the port. */
function readHost(request: Buffer): string {
  const isName = request[3] === 3;
  return String(
    isName ? request.subarray(5, -2) : ipaddr.fromByteArray([...request.subarray(4, -2)]),
  );
}

/** Starts an HTTP proxy and returns its URL. It answers plain requests with their own URL. */
export async function startHttpProxy(route: Router, credentials?: string): Promise<string> {
  const server = createHttpServer(({ url }, response) => response.end(url));
  server.on("connect", async ({ url = "", headers }, client) => {
    if (credentials && headers["proxy-authorization"] !== `Basic ${btoa(credentials)}`) {
      client.end("HTTP/1.1 407 Proxy Authentication Required\r\n\r\n");
      return;
    }
    const host = await route(hostOf(`https://${url}`));
    client.write(`HTTP/1.1 ${host ? "200 OK" : "502 Bad Gateway"}\r\n\r\n`);
    forward(client, host, Number(url.split(":").at(-1)));
  });
  return `http://127.0.0.1:${await listen(server)}`;
}
