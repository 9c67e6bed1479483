/**
 * The addresses besides 127.0.0.1 that tests without a lab use, because the ports of Talos and
 * Kubernetes are fixed. Files run in parallel, so each server has its own address.
 *
 * macOS has only the addresses that were added to it. `node tests/support/loopback.ts` prints this list.
 */
export const loopbackAddresses = {
  silentApiServer: "127.77.0.1",
  failingApiServer: "127.77.0.2",
  closingApiServer: "127.77.0.3",
  multilineApiServer: "127.77.0.4",
  proxyingApiServer: "127.77.0.5",
  olderTalos: "127.77.0.6",
  grpcServer: "127.77.0.7",
  behindProxy: "127.77.0.8",
  /** Nothing listens here, so a connection is refused at once. */
  unused: "127.77.0.9",
};

if (process.argv[1] === import.meta.filename)
  console.log(Object.values(loopbackAddresses).join("\n"));
