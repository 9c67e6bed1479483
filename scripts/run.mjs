#!/usr/bin/env node
// Usage: node scripts/run.mjs <script> [arguments...]
//
// Runs one of this repository's scripts in a fresh clone. It installs the npm packages first.
// This file is plain JavaScript, so that an old Node.js can still run it and explain the problem.
import { spawn, spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

const root = fileURLToPath(new URL("..", import.meta.url));
const bin = join(root, "node_modules/.bin");

function fail(message) {
  console.error(message);
  process.exit(1);
}

/** Whether every required package in the lock file is installed at its locked version. */
function arePackagesInstalled() {
  const hiddenLock = "node_modules/.package-lock.json";
  if (!existsSync(join(root, hiddenLock))) return false;

  const packagesIn = (file) => JSON.parse(readFileSync(join(root, file), "utf8")).packages;
  const installed = packagesIn(hiddenLock);
  return Object.entries(packagesIn("package-lock.json")).every(([path, locked]) => {
    if (locked.link || !path.startsWith("node_modules/")) return true;
    if (!installed[path]) return locked.optional || locked.devOptional;
    return installed[path].version === locked.version;
  });
}

function installPackages() {
  console.error("Installing the npm packages, which takes about a minute");
  // Send npm's output to standard error, so that standard output has only the script's.
  const { status } = spawnSync("npm", ["ci", "--no-audit", "--no-fund", "--loglevel=error"], {
    cwd: root,
    stdio: ["ignore", process.stderr, process.stderr],
  });
  if (status !== 0) fail("npm ci failed.");
}

/** Runs the script, forwards signals to it and exits in the same way as it does. */
function runScript(script, args) {
  const env = {
    ...process.env,
    PATH: `${bin}:${process.env.PATH}`,
    NODE_COMPILE_CACHE: join(root, "node_modules/.cache/node"),
  };
  const child = spawn("node", [join(root, script), ...args], { cwd: root, env, stdio: "inherit" });

  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) {
    process.on(signal, () => {
      // A terminal already sends Ctrl-C to the child.
      if (signal !== "SIGINT" || !process.stdin.isTTY) child.kill(signal);
    });
  }
  child.on("exit", (code, signal) => {
    if (!signal) process.exit(code);
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  });
}

const [script, ...args] = process.argv.slice(2);
const labSuites = ["e2e", "extended", "plugins", "bench"];
const needsLab = script.startsWith("lab/") || labSuites.includes(args[0]);
if (needsLab && process.platform !== "linux")
  fail("The lab needs Linux. Use a container or virtual machine.");
if (!["linux", "darwin"].includes(process.platform))
  fail("phoebe runs on Linux and macOS. On Windows, use WSL.");
if (Number.parseInt(process.versions.node, 10) < 26)
  fail(`Node.js ${process.versions.node} is too old. Install version 26 from https://nodejs.org`);

if (!arePackagesInstalled()) installPackages();
runScript(script, args);
