/** `npm run acceptance`, which is given only the addresses of the lab's machines. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { parse } from "yaml";
import { kubernetesVersions } from "../../lab/tools.ts";
import { Lab, nodes, root, step, toLoopback } from "./lab.ts";
import { waitForOutput } from "./processes.ts";

test("the acceptance test passes after an interruption", async () => {
  const machines = nodes("acc", "10.170.0", { controlPlane: 1, workers: 1 });
  const lab = await Lab.start("acceptance", {
    endpoint: "https://10.170.0.11:6443",
    nodes: machines,
    apps: "apps",
  });
  const { config } = parse(lab.read("Pulumi.lab.yaml")) as { config: Record<string, string> };
  const newer =
    config["phoebe:talosVersion"]?.replace(/\d+$/, (patch) => String(Number(patch) + 1)) ?? "";
  const settings = [
    "imageFactoryUrl",
    "chartMirror",
    "verifyChartDigests",
    "cacheDir",
    "minReadySeconds",
    "talosVersion",
  ].map((key) => `--set=${key}=${config[`phoebe:${key}`]}`);
  const args = [
    ...machines.map(({ address }) => toLoopback(address)),
    "--to-talos",
    newer,
    `--set=kubernetesVersion=${kubernetesVersions().at(-2)}`,
    `--to-kubernetes=${kubernetesVersions().at(-1)}`,
    ...settings,
  ];
  const spawnAcceptance = (...flags: string[]) =>
    lab.spawn("node", ["tests/acceptance/run.ts", ...args, ...flags]);

  // The lab's machines have several disks, so a run without --disk fails.
  const { exitCode, all } = await spawnAcceptance();
  expect([exitCode, all]).toEqual([
    1,
    expect.stringMatching(/127\.170\.0\.21: choose the install disk .* \/dev\/sda \(/),
  ]);

  const disks = ["--disk=/dev/sda", "--data-disk=/dev/vda"];
  const interrupted = await step("Ctrl-C interrupts it", async () => {
    const run = spawnAcceptance(...disks);
    await waitForOutput(run, /\/13 live-change/);
    run.kill("SIGINT");
    return run;
  });
  const [folder] = /\.acceptance\/\w+/.exec(interrupted.all) ?? expect.unreachable(interrupted.all);
  onTestFinished(() => rmSync(join(root, folder), { recursive: true }));
  expect([interrupted.exitCode, interrupted.all]).toEqual([
    130,
    expect.stringMatching(/^live-change +interrupted$.*--continue$/ms),
  ]);

  const resumed = await step("--continue runs the remaining steps", () =>
    spawnAcceptance(...disks, "--continue"),
  );
  expect(resumed.exitCode, resumed.all).toBe(0);
  expect(resumed.all.match(/^\S+ +passed in .*/gm), resumed.all).toHaveLength(13);
  expect(resumed.all).toContain("reported a rollback");
  expect(resumed.all).toContain("phoebe restore took");
  expect(resumed.all).toMatch(/13\/13 reboot-all.*was back after.*Read the file/s);
  expect(await lab.machine("acc-c1")).toMatchObject({ configured: true, talosVersion: newer });
  expect(await lab.machine("acc-w1")).toMatchObject({ configured: false, stage: "maintenance" });

  await step("the printed commands reset the machines", async () => {
    const commands = resumed.all.slice(resumed.all.indexOf("# To use the cluster"));
    await lab.run(
      "sh",
      "-ec",
      commands.replace("npx --offline phoebe reset", "phoebe reset --yes"),
    );
    expect(await lab.machine("acc-c1")).toMatchObject({ configured: false, stage: "maintenance" });
  });
});
