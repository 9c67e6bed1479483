/** Runs the scripts of the transfer's test pods, with shell functions in the place of BusyBox. */

import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";
import { exitCodes, hostScript, podScript } from "../../../lib/rollout/probes/transfer.ts";

interface Network {
  /** What a small and a large request do. The exit code 143 is that of a timeout. */
  readonly small?: string;
  readonly large?: string;
  readonly api?: string;
}

const hangs = "return 143";

function run(script: string, network: Network): number | null {
  const { small = "echo server", large = "printf %065536d 0", api = "true" } = network;
  const stubs = `
    sleep() { :; }; head() { cat; }; timeout() { shift; "$@"; }; nc() { ${api}; }
    wget() { request="$*"; if [ \${#request} -gt 9000 ]; then ${large}; else ${small}; fi; }`;
  return spawnSync("sh", ["-c", `${stubs}\n${script}`, "http://192.0.2.1", "server"]).status;
}

test.each<[string, Network, number]>([
  ["a working network", {}, 0],
  ["no answer", { small: hangs, large: hangs }, exitCodes.unreachable],
  ["an answer from another pod", { small: "echo tenant" }, exitCodes.unreachable],
  ["a large request that hangs", { large: hangs }, exitCodes.largeLost],
  ["a large answer that ends early", { large: "printf %01400d 0" }, exitCodes.largeLost],
  ["a Service that works at the third attempt", { small: "[ $seconds = 3 ] && echo server" }, 0],
  ["no connection to the Kubernetes API", { api: "false" }, exitCodes.noApi],
])("the pod's script judges %s", (_, network, exitCode) => {
  expect(run(podScript, network)).toBe(exitCode);
});

test.each<[string, Network, number]>([
  ["a kubelet that rejects both requests", { small: "false", large: "false" }, 0],
  ["a firewall that drops both requests", { small: hangs, large: hangs }, 0],
  ["one large request that hangs", { large: `[ $attempt = 2 ] || ${hangs}` }, 0],
  ["large requests that keep hanging", { small: "false", large: hangs }, exitCodes.largeLost],
])("the script on the node's own network judges %s", (_, network, exitCode) => {
  expect(run(hostScript, network)).toBe(exitCode);
});
