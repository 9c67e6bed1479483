/** Runs the steps' entry point as Pulumi's command plugin does. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { describe, expect, onTestFinished, test } from "vitest";
import { kubeconfigFor } from "../../../lib/clients/credentials.ts";
import { type StepInput, splitSettings } from "../../../lib/rollout/model/step.ts";
import {
  createJournal,
  openSharedJournal,
  shareJournal,
} from "../../../lib/rollout/progress/journal.ts";
import { initialProgress } from "../../../lib/rollout/progress/state.ts";
import type { StepRequest } from "../../../lib/steps/protocol.ts";
import { packageRoot, packageScript } from "../../../lib/util/paths.ts";
import { loopbackAddresses } from "../../support/loopback.ts";
import { project } from "../../support/project.ts";
import { cluster as clusterSettings, credentials } from "../../unit/steps/host.fixtures.ts";

const secrets = ["from-the-vault"];
/** Nothing listens at its address. */
const [cluster, declaredSettings] = splitSettings(clusterSettings);
const settings = { format: 1, ...declaredSettings };
const step = '"$NODE" "$STEP"';

function start(request: StepRequest, { env = {}, command = `exec ${step}`, cwd = project() } = {}) {
  const child = spawn("sh", ["-c", command], {
    cwd,
    env: {
      ...process.env,
      NODE: process.execPath,
      STEP: packageScript("lib/steps/main.ts"),
      NODE_COMPILE_CACHE: join(packageRoot, "node_modules/.cache/node"),
      RUN_SETTINGS: JSON.stringify(settings),
      ...env,
    },
  });
  onTestFinished(() => void child.kill("SIGKILL"));
  child.stdin.end(JSON.stringify(request));
  const finish = async () => {
    const [stdout, stderr, [code]] = await Promise.all([
      text(child.stdout),
      text(child.stderr),
      once(child, "exit"),
    ]);
    return { stdout, stderr, code };
  };
  return { child, finish };
}

const interrupted = { code: 130, stderr: expect.stringContaining("Interrupted") };

describe("a step of the rollout", () => {
  const requestFor = (input: StepInput) =>
    ({ format: 1, kind: "rollout", cluster, input, credentials, secrets }) as const;
  const waiting = requestFor({ kind: "ready", nodes: [], expectsCni: true, apps: [] });

  test("prints only its JSON result on standard output", async () => {
    const request = requestFor({ kind: "preflight" });
    const { finish } = start(request, { env: { RUN: '{"runId":"a"}' } });
    expect(await finish()).toMatchObject({ code: 0, stdout: '{"format":2,"runId":"a"}\n' });
  });

  test.each([
    ["settings", { RUN_SETTINGS: '{"format":99}' }, "a newer version of phoebe"],
    ["result", { PULUMI_COMMAND_STDOUT: '{"format":99}' }, "a newer version of phoebe"],
    ["settings", { RUN_SETTINGS: '{"format":1,"allow":7}' }, "is damaged: allow is"],
    ["result", { PULUMI_COMMAND_STDOUT: "{" }, "is damaged"],
  ])("fails if it cannot read its stored %s: %j", async (_, env, message) => {
    const { finish } = start(requestFor({ kind: "preflight" }), { env });
    expect(await finish()).toMatchObject({ code: 1, stderr: expect.stringContaining(message) });
  });

  test("says what it waits for, and fails with advice instead of a stack trace", async () => {
    const { code, stderr } = await start(waiting, {
      env: { RUN_SETTINGS: JSON.stringify({ ...settings, nodeTimeoutSeconds: 1 }) },
    }).finish();
    expect(stderr).toMatch(/^waiting for .*\nTimed out .*no connection.*troubleshoot.md#\S+\n$/s);
    expect(code).toBe(1);
  });

  test("leaves its log and its stop to the run's journal, and only refers to the summary", async () => {
    const cwd = project();
    const run = { command: "up", operator: "", startedAt: 0, nodes: [] };
    const journal = createJournal(cwd, "home", { ...run, cluster: initialProgress("unchanged") });
    shareJournal(cwd, cluster, journal);
    const env = { RUN_SETTINGS: JSON.stringify({ ...settings, nodeTimeoutSeconds: 1 }) };
    expect((await start(waiting, { cwd, env }).finish()).stderr).toMatch(
      /^Stopped\. .*summary.*\n$/,
    );
    expect(openSharedJournal(cwd, cluster)?.read().cluster.failure).toMatchObject({
      code: "api-unavailable",
    });
    expect(openSharedJournal(cwd, cluster)?.read().logged?.[0]?.line).toMatch(/^waiting for /);
  });

  test("hides the secrets that it was given", async () => {
    const { finish } = start(waiting, { env: { PHOEBE_ALLOW: "from-the-vault" } });
    expect((await finish()).stderr).toContain("PHOEBE_ALLOW: (redacted) is not a known override");
  });

  test("exits on SIGINT", async () => {
    const { child, finish } = start(waiting);
    await once(child.stderr, "readable");
    child.kill("SIGINT");
    expect(await finish()).toMatchObject(interrupted);
  });

  test("exits when the engine is killed, although the plugin lives on", async () => {
    // The outer shell acts as Pulumi's engine, and the inner one as the command plugin.
    const { child, finish } = start(waiting, { command: `sh -c '${step}; true'; true` });
    await once(child.stderr, "readable");
    child.kill("SIGKILL");
    expect((await finish()).stderr).toContain("Pulumi has exited");
  });
});

test("an app's step writes to the run's log without secrets, and exits on SIGINT", async () => {
  const cwd = project();
  const run = { command: "up", operator: "", startedAt: 0, nodes: [] };
  const journal = createJournal(cwd, "home", { ...run, cluster: initialProgress("unchanged") });
  shareJournal(cwd, cluster, journal);
  const objects = [{ apiVersion: "v1", kind: "Namespace", metadata: { name: "from-the-vault" } }];
  const kubeconfig = kubeconfigFor("home", `https://${loopbackAddresses.unused}:6443`, credentials);

  const task = { kind: "objects", objects } as const;
  const { child, finish } = start({ kind: "app", cluster, task, kubeconfig, secrets }, { cwd });
  await once(child.stderr, "readable");
  child.kill("SIGINT");

  expect(await finish()).toMatchObject(interrupted);
  expect(readFileSync(join(cwd, journal.logFile ?? ""), "utf8")).toContain(
    "manifests: waiting for Namespace (redacted)",
  );
});

describe("a schematic's step", () => {
  async function submitTo(imageFactory: RequestListener) {
    const server = createServer(imageFactory).listen(0, "127.0.0.1");
    onTestFinished(() => void server.close());
    await once(server, "listening");
    const imageFactoryUrl = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    return { server, ...start({ kind: "schematic", imageFactoryUrl, text: "a: b", secrets }) };
  }

  test("prints the ID that Image Factory assigns", async () => {
    const { finish } = await submitTo(async (request, response) =>
      response.end(JSON.stringify({ id: `ID of ${await text(request)}` })),
    );
    expect(await finish()).toMatchObject({ code: 0, stdout: '{"format":1,"id":"ID of a: b"}\n' });
  });

  test("quotes a refusal without secrets", async () => {
    const { finish } = await submitTo((_, response) =>
      response.writeHead(400).end("no from-the-vault"),
    );
    expect(await finish()).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/^http:\S+\/schematics: 400 no \(redacted\)\n$/),
    });
  });

  test("exits on SIGINT", async () => {
    const { server, child, finish } = await submitTo(() => {});
    await once(server, "request");
    child.kill("SIGINT");
    expect(await finish()).toMatchObject(interrupted);
  });
});
