import { connect } from "node:net";
import type { Credentials } from "./credentials.ts";

/** Whether something accepts TCP connections at a URL such as `https://10.0.0.1:6443`. */
export function canConnect(url: string, timeoutMs = 2000): Promise<boolean> {
  const { hostname, port } = new URL(url);
  return new Promise((resolve) => {
    const socket = connect({ host: hostname, port: Number(port || 443), timeout: timeoutMs });
    const finish = (result: boolean) => () => {
      socket.destroy();
      resolve(result);
    };
    socket
      .once("connect", finish(true))
      .once("timeout", finish(false))
      .once("error", finish(false));
  });
}

/** Credentials in the form that `node:tls` takes. */
export function tlsOptionsOf({ ca, crt, key }: Credentials) {
  // Talos labels its keys in a way that OpenSSL does not know.
  const decode = (base64: string) => atob(base64).replaceAll("ED25519 PRIVATE", "PRIVATE");
  return { ca: decode(ca), cert: decode(crt), key: decode(key) };
}
