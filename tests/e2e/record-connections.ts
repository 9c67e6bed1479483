/**
 * Preloaded into Node.js processes, to append every host that they dial to $CONNECTION_LOG. A test
 * reads the log to check that no connection bypasses the SOCKS proxy in HTTPS_PROXY.
 */

import type { ChildProcess } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import { appendFileSync } from "node:fs";
import { Socket } from "node:net";

const record = (line: string) => appendFileSync(process.env.CONNECTION_LOG as string, `${line}\n`);

// TLS sockets, HTTP requests and fetch all end up here.
Socket.prototype.connect = new Proxy(Socket.prototype.connect, {
  apply(connect, socket: Socket, args) {
    socket.on("connectionAttempt", (address) => record(`socket ${address}`));
    return Reflect.apply(connect, socket, args);
  },
});

// Also record the endpoint of each talosctl call, because talosctl would bypass the proxy if it
// were given a machine's loopback address.
subscribe("child_process", (message) => {
  const child = (message as { process: ChildProcess }).process;
  child.once("spawn", () => {
    const index = child.spawnargs.indexOf("--endpoints");
    if (index > 0) record(`talosctl ${child.spawnargs[index + 1]}`);
  });
});
