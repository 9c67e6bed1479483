/** On the npm registry, the name phoebe is not ours. `npx --no` would still look it up. */

import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { execa } from "execa";
import { expect, onTestFinished, test } from "vitest";

test.each([
  { options: ["--offline"], asks: false },
  { options: ["--no", "--"], asks: true },
])("in the wrong folder, npx $options asks the registry: $asks", async ({ options, asks }) => {
  const requests: unknown[] = [];
  const registry = createServer(({ url }, response) => {
    requests.push(url);
    response.writeHead(404).end();
  });
  await new Promise<void>((resolve) => registry.listen(0, "127.0.0.1", resolve));
  const cwd = mkdtempSync(join(tmpdir(), "phoebe-npx-"));
  onTestFinished(() => {
    registry.close();
    rmSync(cwd, { recursive: true });
  });
  const env = {
    PATH: process.env.PATH,
    HOME: cwd,
    CI: "true",
    npm_config_registry: `http://127.0.0.1:${(registry.address() as AddressInfo).port}`,
  };

  const npx = execa({ cwd, env, extendEnv: false, reject: false });
  expect((await npx("npx", [...options, "phoebe", "status"])).exitCode).toBe(1);
  expect(requests.includes("/phoebe")).toBe(asks);
});
