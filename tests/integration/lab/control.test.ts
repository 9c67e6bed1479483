import { once } from "node:events";
import { renameSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { failOnCrashLoop, isRunning } from "../../../lab/control.ts";
import { project } from "../../support/project.ts";

/** Starts a fake simulator, and returns its folder, whose path is too long for a socket address. */
async function startFakeSimulator(machines: object[]): Promise<string> {
  const longName = "x".repeat(120);
  const root = project({ [`${longName}/lab.json`]: "{}" });
  const server = createServer((_, response) => response.end(JSON.stringify(machines)));
  await once(server.listen(join(root, "socket")), "listening");
  onTestFinished(() => void server.close());
  renameSync(join(root, "socket"), join(root, longName, "control.sock"));
  return join(root, longName);
}

test("finds the simulator of a deeply nested project", async () => {
  expect(await isRunning(await startFakeSimulator([]))).toBe(true);
  expect(await isRunning(project())).toBe(false);
});

test("failOnCrashLoop aborts its action, and reports why the program crashes", async () => {
  const crashLoop = { program: "etcd", reason: 'version "3.8.0" is not supported' };
  const folder = await startFakeSimulator([{ name: "c1" }, { name: "c2", crashLoop }]);
  const wait = failOnCrashLoop(folder, (signal) => delay(600_000, "", { signal }));
  await expect(wait).rejects.toThrow(
    'etcd on c2 is crash-looping: version "3.8.0" is not supported',
  );
});
