#!/usr/bin/env node
// Runs a script of this project on a fresh clone, too: it gets the npm packages first, and the Node.js that is one of them. It is plain JavaScript for
// the Node.js that is there, from version 20 on.
import { spawn, spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

const root = resolve(dirname(fileURLToPath(import.meta.url)), "..");
const problem =
  process.platform !== "linux"
    ? `the lab runs on Linux alone, since it needs all of 127.0.0.0/8: run it in a Linux container or a virtual machine`
    : Number(process.versions.node.split(".")[0]) < 20 &&
      `Node ${process.versions.node} is too old: install 20 or newer, https://nodejs.org`;
if (problem) {
  process.stderr.write(`${problem}\n`);
  process.exit(1);
}

/** Whether each package of the lock file is installed at its version; one that is optional need not be there. */
function isInstalled() {
  const installed = join(root, "node_modules/.package-lock.json");
  if (!existsSync(installed)) return false;
  const [wanted, found] = [join(root, "package-lock.json"), installed].map(
    (file) => JSON.parse(readFileSync(file, "utf8")).packages,
  );
  return Object.entries(wanted).every(
    ([path, { version, link, optional, devOptional }]) =>
      !path.startsWith("node_modules/") ||
      (found[path] ? link || found[path].version === version : optional || devOptional),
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
    // Ctrl-C on a terminal reaches all of its programs by itself.
    if (!(signal === "SIGINT" && process.stdin.isTTY)) child.kill(signal);
  });
child.on("exit", (code, signal) => {
  if (!signal) process.exit(code);
  process.removeAllListeners(signal);
  process.kill(process.pid, signal);
});
