/** `npm run acceptance`, on machines of which it knows nothing but their addresses. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { Lab, nodes, root, step, toLoopback, waitForOutput } from "./lab.ts";

test("two machines live a cluster's life, with an interruption, and are given back", async () => {
  const machines = nodes("acc", "10.170.0", 1, 1);
  const lab = await Lab.start("acceptance", {
    endpoint: "https://10.170.0.11:6443",
    nodes: machines,
    apps: "apps",
  });
  const { config } = parse(lab.read("Pulumi.lab.yaml")) as { config: Record<string, string> };
  const newer =
    config["phoebe:talosVersion"]?.replace(/\d+$/, (patch) => String(Number(patch) + 1)) ?? "";
  const settings = ["imageFactoryUrl", "chartMirror", "talosVersion"].map(
    (key) => `--set=${key}=${config[`phoebe:${key}`]}`,
  );
  const args = [
    ...machines.map(({ address }) => toLoopback(address)),
    "--to-talos",
    newer,
    ...settings,
  ];
  const begin = (...more: string[]) =>
    lab.spawn("node", ["tests/acceptance/run.ts", ...args, ...more]);

  const { exitCode, all } = await begin();
  expect([exitCode, all]).toEqual([
    1,
    expect.stringMatching(/127\.170\.0\.21: say which disk .* \/dev\/sda \(/),
  ]);

  const stopped = await step("stopped by Ctrl-C", async () => {
    const run = begin("--disk=/dev/sda");
    await waitForOutput(run, /\/7 live-change/);
    run.kill("SIGINT");
    return run;
  });
  const [folder = ""] = /\.acceptance\/\w+/.exec(stopped.all) ?? [];
  onTestFinished(() => rmSync(join(root, folder), { recursive: true }));
  expect([stopped.exitCode, stopped.all]).toEqual([
    1,
    expect.stringMatching(/^live-change +stopped$.*--continue$/ms),
  ]);

  const rest = await step("goes on to its end", () => begin("--disk=/dev/sda", "--continue"));
  expect(rest.exitCode, rest.all).toBe(0);
  expect(rest.all.match(/^\S+ +passed in .*/gm), rest.all).toHaveLength(7);
  expect(await lab.machine("acc-c1")).toMatchObject({ configured: true, talosVersion: newer });
  expect(await lab.machine("acc-w1")).toMatchObject({ configured: false, stage: "maintenance" });

  await lab.run("sh", "-c", rest.all.slice(rest.all.indexOf("# To look at the cluster")));
  await expect
    .poll(() => lab.machine("acc-c1"), { timeout: 60_000 })
    .toMatchObject({ configured: false, stage: "maintenance" });
});
