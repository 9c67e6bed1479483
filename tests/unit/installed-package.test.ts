/** The built package starts, in the kind of project that the benchmarks measure. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import grpc from "@grpc/grpc-js";
import { ResourceMonitorService } from "@pulumi/pulumi/proto/resource_grpc_pb.js";
import resource from "@pulumi/pulumi/proto/resource_pb.js";
import { execa } from "execa";
import empty from "google-protobuf/google/protobuf/empty_pb.js";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import manifest from "../../package.json" with { type: "json" };
import { readFixture } from "../formats/formats.ts";
import { commandIn, createInstalledProject } from "../support/installed-package.ts";
import { git, stackFile } from "../support/project.ts";

const project = mkdtempSync(join(tmpdir(), "installed-"));
beforeAll(() => createInstalledProject(project));
afterAll(() => rmSync(project, { recursive: true, force: true }));

const node = (args: string[], options: { input?: string; env?: Record<string, string> } = {}) =>
  execa(process.execPath, args, { cwd: project, reject: false, all: true, ...options });

/** Serves the little that Pulumi's SDK needs to start a program. Returns the server's address. */
async function startMonitor(): Promise<string> {
  const answer = (response: object) => (_: unknown, callback: grpc.sendUnaryData<object>) =>
    callback(null, response);
  const server = new grpc.Server();
  server.addService(ResourceMonitorService, {
    supportsFeature: answer(new resource.SupportsFeatureResponse()),
    registerResource: answer(new resource.RegisterResourceResponse().setUrn("urn")),
    registerResourceOutputs: answer(new empty.Empty()),
  });
  onTestFinished(() => server.forceShutdown());
  const credentials = grpc.ServerCredentials.createInsecure();
  const port = await new Promise((resolve) =>
    server.bindAsync("127.0.0.1:0", credentials, (_, bound) => resolve(bound)),
  );
  return `127.0.0.1:${port}`;
}

/** Runs a program of the project as Pulumi's language host does, and returns its output. */
async function runProgram(file: string, env?: Record<string, string>): Promise<string> {
  const { nodeargs } = parse(readFileSync(join(project, "Pulumi.yaml"), "utf8")).runtime.options;
  const flags = ["--monitor", await startMonitor(), "--project", "phoebe", "--stack", "home"];
  const run = "node_modules/@pulumi/pulumi/cmd/run/index.js";
  return (await node([nodeargs, run, ...flags, "--dry-run", file], { env })).all;
}

test("the command starts", async () => {
  expect((await node([commandIn(project), "--version"])).all).toBe(manifest.version);
});

test("a command finds the package's templates", async () => {
  git(project, "init");
  writeFileSync(join(project, "Pulumi.home.yaml"), stackFile());
  await node([commandIn(project), "integrate", "renovate"]);
  expect(readFileSync(join(project, "renovate.json"), "utf8")).toContain("talosVersion");
});

test("a step starts, and the stack trace of a bug names its functions", async () => {
  const input = JSON.stringify(readFixture("request", 1).samples.ready);
  // phoebe never writes a run token that is not JSON.
  const env = { RUN: "{", RUN_SETTINGS: '{"format":1}' };
  const { all } = await node(["--eval", 'import("phoebe/step")'], { input, env });
  expect(all).toMatch(/SyntaxError.*\n +at (\w+\.)?runRolloutStep \(.*\/rollout-[\w-]+\.js:\d+/s);
});

test("the program starts, and checks its settings", async () => {
  expect(await runProgram("index.ts")).toContain("clusterName: is missing");
});

test("an error in the user's program shows its line", async () => {
  const lines = ['import "phoebe";', "interface Removed {", "  name: string;", "}"];
  const failing = 'const count: number = 1; throw new Error("mine");';
  writeFileSync(join(project, "failing.ts"), [...lines, failing].join("\n"));
  expect(await runProgram("failing.ts")).toMatch(/Error: mine\n +at .*failing\.ts:5:32/);
});

test.each([
  ["are off if Node.js removes the types", {}, "js"],
  ["stay on with ts-node", { PULUMI_NODEJS_TYPESCRIPT: "true" }, "ts"],
])("the source maps of Pulumi's SDK %s", async (_, env, extension) => {
  const source = `const { ComponentResource } = require("@pulumi/pulumi");
try { new ComponentResource("", ""); } catch (error) { console.error(error.stack); }`;
  writeFileSync(join(project, "invalid.cjs"), source);
  expect(await runProgram("invalid.cjs", env)).toMatch(
    new RegExp(`at new ComponentResource \\(.*/resource\\.${extension}:`),
  );
});
