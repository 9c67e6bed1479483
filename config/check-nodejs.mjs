// Loaded before the Pulumi program and the CLI. It is plain JavaScript, so that a Node.js that is
// too old can report that.
import { existsSync } from "node:fs";
import module from "node:module";
import { join } from "node:path";

if (!process.features.typescript) {
  const packaged = join(
    import.meta.dirname,
    "../node_modules",
    `node-linux-${process.arch}`,
    "bin",
  );
  const remedy = existsSync(packaged)
    ? `npm ci has installed one: export PATH="${packaged}:$PATH"`
    : "https://nodejs.org";
  process.stderr.write(
    `phoebe needs Node.js 22.18 or newer, and this is ${process.versions.node} (${process.execPath}). ${remedy}\n`,
  );
  process.exit(1);
}
// Compiled code is kept between runs, which halves the time that Node.js takes to start.
module.enableCompileCache(join(import.meta.dirname, "../node_modules/.cache/node"));

// Unlike Go, the gRPC library of Pulumi's SDK applies https_proxy to loopback addresses too. It
// would send the unencrypted connection to the engine, with its secrets, to the proxy.
process.env.no_grpc_proxy = `127.0.0.1,${process.env.no_grpc_proxy ?? process.env.no_proxy ?? ""}`;
