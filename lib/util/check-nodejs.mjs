// Loaded before the Pulumi program and the CLI. It is plain JavaScript, so that an old Node.js
// can still run it and explain the problem.
import module from "node:module";
import { fileURLToPath } from "node:url";

if (process.platform === "win32") {
  process.stderr.write(
    "phoebe runs on Linux and macOS. On Windows, install it and its tools in WSL: " +
      "https://learn.microsoft.com/windows/wsl/install\n",
  );
  process.exit(1);
}

// Keep this in sync with `engines` in package.json, and with scripts/run.mjs.
if (Number.parseInt(process.versions.node, 10) < 26) {
  process.stderr.write(
    `phoebe needs Node.js 26 or later. ${process.execPath} is ${process.versions.node}.\n` +
      "Install it from https://nodejs.org\n",
  );
  process.exit(1);
}

const nodeModules = fileURLToPath(new URL("../../node_modules", import.meta.url));

// Pulumi passes --monitor to the program.
const isProgram = process.argv.includes("--monitor");

// Compiled code is kept between runs, which halves the time that Node.js takes to start. The program
// has its own cache: Pulumi's SDK sets a flag of V8, and V8 rejects code compiled with other flags.
module.enableCompileCache(`${nodeModules}/.cache/${isProgram ? "program" : "node"}`);

// Unlike Go, the gRPC library of Pulumi's SDK applies https_proxy to loopback addresses too. It
// would send the unencrypted connection to the engine, with its secrets, to the proxy.
process.env.no_grpc_proxy = `127.0.0.1,${process.env.no_grpc_proxy ?? process.env.no_proxy ?? ""}`;

// With ts-node, positions are wrong without source maps.
if (isProgram && process.env.PULUMI_NODEJS_TYPESCRIPT !== "true") skipSourceMapSupport();

/**
 * Keeps Pulumi's SDK from loading source-map-support, for which it has no option. The SDK formats
 * a stack trace for every resource and property, and mapping those takes about 40% of the program's
 * time. Node.js keeps each line in its place when it removes types, so errors in the user's
 * program still show the right line. `--enable-source-maps` also keeps working.
 */
function skipSourceMapSupport() {
  try {
    const sdk = module.createRequire(import.meta.url).resolve("@pulumi/pulumi");
    const require = module.createRequire(sdk);
    const id = require.resolve("source-map-support/register");
    require.cache[id] ??= Object.assign(new module.Module(id), { filename: id, loaded: true });
  } catch {
    // This version of the SDK does not use that library.
  }
}
