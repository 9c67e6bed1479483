#!/usr/bin/env node
// Runs one of this repository's scripts, even in a fresh clone: it first installs the npm packages,
// which include Node.js. It is plain JavaScript, so that Node.js 20 can start it.
import { spawn, spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

const root = resolve(dirname(fileURLToPath(import.meta.url)), "..");
const problem =
  process.platform !== "linux"
    ? "The lab needs Linux. Run it in a Linux container or virtual machine."
    : Number(process.versions.node.split(".")[0]) < 20 &&
      `Node ${process.versions.node} is too old: install 20 or newer, https://nodejs.org`;
if (problem) {
  process.stderr.write(`${problem}\n`);
  process.exit(1);
}

/** Whether every required package is installed in the version that the lock file names. */
function isInstalled() {
  const installed = join(root, "node_modules/.package-lock.json");
  if (!existsSync(installed)) return false;
  const [wanted, found] = [join(root, "package-lock.json"), installed].map(
    (file) => JSON.parse(readFileSync(file, "utf8")).packages,
  );
  return Object.entries(wanted).every(
    ([path, { version, link, optional, devOptional }]) =>
      !path.startsWith("node_modules/") ||
      link ||
      (found[path] ? found[path].version === version : optional || devOptional),
  );
}

if (!isInstalled()) {
  process.stderr.write("installing npm packages\n");
  const { status } = spawnSync("npm", ["ci", "--no-audit", "--no-fund", "--loglevel=error"], {
    cwd: root,
    stdio: ["ignore", 2, 2],
  });
  if (status !== 0) process.exit(1);
}

const [script, ...args] = process.argv.slice(2);
const bin = join(root, "node_modules/.bin");
const env = {
  ...process.env,
  PATH: `${bin}:${process.env.PATH}`,
  NODE_COMPILE_CACHE: join(root, "node_modules/.cache/node"),
};
const child = spawn(join(bin, "node"), [join(root, script), ...args], {
  cwd: root,
  env,
  stdio: "inherit",
});
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"])
  process.on(signal, () => {
    // A terminal already sends Ctrl-C to the whole process group.
    if (!(signal === "SIGINT" && process.stdin.isTTY)) child.kill(signal);
  });
child.on("exit", (code, signal) => {
  if (!signal) process.exit(code);
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
});
